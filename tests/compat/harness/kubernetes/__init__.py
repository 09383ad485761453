"""Tests of the Helm chart on a real control plane, with stand-ins for the kubelet and DNS."""
