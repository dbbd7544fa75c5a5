//go:build lab

package labtest

import (
	"fmt"
	"net/http"
	"os/exec"
	"runtime"
	"syscall"
	"testing"
	"time"
)

// startBusyLoops runs two busy loops for each core until the test ends, for at most limit. Each loop
// has its own session, because the kernel may share the CPU between sessions first.
func startBusyLoops(t *testing.T, limit time.Duration) {
	t.Helper()
	script := fmt.Sprintf("while ((SECONDS < %d)); do :; done", int(limit.Seconds()))
	start := time.Now()
	for range 2 * runtime.NumCPU() {
		loop := exec.CommandContext(t.Context(), "bash", "-c", script)
		loop.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
		if err := loop.Start(); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() {
			_ = loop.Wait() // ProcessState has the result
			if loop.ProcessState.Exited() {
				t.Errorf("a busy loop exited before the test, which took %v", time.Since(start))
			}
		})
	}
}

func TestNoIngressRequestsFailBesideBusyLoops(t *testing.T) {
	s := startLab(t, 3).startSite()
	startBusyLoops(t, 5*time.Minute)
	s.rollOutUnderLoad(3)
}

func TestRolloutWaitsForPausedRouter(t *testing.T) {
	// The pause is longer than one wait of the leader. A router is replaced only if it misses five
	// pings, which takes at least 10 s from its last response.
	const pause = 7 * time.Second

	l := startLab(t, 3)
	s := l.startSite()
	old := l.pods("app=shop")
	router := l.awaitRouters("n2", 1)[0]
	gets := s.sendGets("n2")
	posts := s.sendPosts("n2")

	l.check(syscall.Kill(router, syscall.SIGSTOP))
	resume := time.After(pause)
	l.skein("delete", "pod", old[0].Name, "--no-wait")
	l.skein("restart", "deploy/shop", "--no-wait")
	<-resume

	// The paused router still has all of the old endpoints.
	direct := &http.Client{Transport: &http.Transport{DialContext: l.onHost("n2").Dial, DisableKeepAlives: true}, Timeout: 2 * time.Second}
	for _, pod := range old {
		if _, err := getBody(direct, "http://"+pod.Status.PodIP+":8080/"); err != nil {
			t.Errorf("pod %s stopped while the router was paused: %v", pod.Name, err)
			break
		}
	}
	l.check(syscall.Kill(router, syscall.SIGCONT))

	l.skein("rollout", "status", "deploy/shop", "-w")
	s.expectNoFailures(gets, posts)
	l.awaitOutput("waiting up to 30s for n2 to stop sending traffic", "events")
}
