package sshshell

import (
	"context"
	"os"
	"path/filepath"
	"testing"
	"time"
)

func TestLocalhostNeedsNoSSH(t *testing.T) {
	t.Setenv("PATH", t.TempDir())
	t.Setenv("SKEIN_SERVER", "https://other.example.com")
	if !IsLocal(t.Context(), Destination{Host: "localhost"}, Options{}) {
		t.Fatal("localhost is not local")
	}

	s, err := OpenLocal(t.Context(), Options{})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()

	got, err := s.Run(t.Context(), `echo "${SKEIN_SERVER:-unset}"`)
	if err != nil || got != "unset\n" {
		t.Errorf("Run = %q, %v; want none of the caller's variables", got, err)
	}
}

func TestInterruptedLocalScriptRunsToItsEnd(t *testing.T) {
	log := filepath.Join(t.TempDir(), "log")
	await := func(want string) bool {
		for range 3000 {
			if got, _ := os.ReadFile(log); string(got) == want {
				return true
			}
			time.Sleep(10 * time.Millisecond)
		}
		return false
	}

	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	s, err := OpenLocal(ctx, Options{})
	if err != nil {
		t.Fatal(err)
	}
	if err := s.AtExit("echo exit >>" + Quote(log)); err != nil {
		t.Fatal(err)
	}

	go func() {
		await("start\n")
		cancel()
	}()
	_, err = s.Run(ctx, Assign(map[string]string{"log": log})+`echo start >"$log"; while [ -s "$log" ]; do sleep 0.1; done; echo end >>"$log"`)
	if err == nil {
		t.Fatal("the script was not interrupted")
	}

	if err := os.Truncate(log, 0); err != nil {
		t.Fatal(err)
	}
	if !await("end\nexit\n") {
		t.Error("the script or its clean-up did not finish")
	}
}
