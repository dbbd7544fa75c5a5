package lab

import (
	"os"
	"path/filepath"
	"testing"
)

func TestProcessDetectsPIDReuse(t *testing.T) {
	self, ok := findProcess(os.Getpid())
	if !ok || !self.alive() {
		t.Fatalf("findProcess(self) = %+v, %v; want a live process", self, ok)
	}
	earlier := process{PID: self.PID, Start: self.Start - 1}
	if earlier.alive() {
		t.Error("a process with the same PID but another start time is reported as alive")
	}
	if err := earlier.kill(); err != nil { // a bug here kills the test process
		t.Error(err)
	}
}

func TestLastLinePrefersErrorWithHint(t *testing.T) {
	for log, want := range map[string]string{
		"one\ntwo\n": "two",
		"skeind: no port\nhint: free it\nskeeper: ended\nskeeper: not restarted\nskeeper: stopped\n": "skeind: no port (hint: free it)",
		"skeind: old\nhint: old\n1\n2\n3\n4\n":                                                       "4",
	} {
		path := filepath.Join(t.TempDir(), "agent.log")
		if err := os.WriteFile(path, []byte(log), 0o600); err != nil {
			t.Fatal(err)
		}
		if got := lastLine(path); got != want {
			t.Errorf("lastLine() of %q = %q, want %q", log, got, want)
		}
	}
}
