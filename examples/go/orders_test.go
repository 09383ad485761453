package main

import (
	"fmt"
	"os"
	"os/exec"
	"testing"
)

// startRaftMQ runs `raftmq standalone` until the test ends, and returns the nameserver's address.
func startRaftMQ(t *testing.T, options ...string) (nameserver string) {
	t.Helper()
	command := exec.Command("raftmq", append([]string{"standalone", "--port", "0"}, options...)...)
	command.Stderr = os.Stderr
	output, err := command.StdoutPipe()
	if err == nil {
		err = command.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = command.Process.Signal(os.Interrupt)
		if err := command.Wait(); err != nil {
			t.Error("raftmq:", err)
		}
	})
	if _, err := fmt.Fscanf(output, "ready namesrv=%s", &nameserver); err != nil {
		t.Fatal("raftmq is not ready:", err)
	}
	return nameserver
}

// The application returns once it has received its own order, and exits on any error.
func TestAnOrderReachesBilling(t *testing.T) {
	t.Setenv("NAMESRV_ADDR", startRaftMQ(t, "--topic", "orders"))
	main()
}
