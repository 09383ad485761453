"""Three nodes with a real kubelet, container runtime and CNI plugin, and their scenarios."""
