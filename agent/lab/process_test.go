package lab

import (
	"os"
	"testing"
)

func TestProcessIsNotItsSuccessor(t *testing.T) {
	self, ok := findProcess(os.Getpid())
	if !ok || !self.alive() {
		t.Fatalf("this process is %+v, %v", self, ok)
	}
	earlier := process{PID: self.PID, Start: self.Start - 1}
	if earlier.alive() {
		t.Error("a process with our number and another start is alive")
	}
	if err := earlier.kill(); err != nil { // or this test has ended
		t.Error(err)
	}
}
