//go:build lab

package labtest

import (
	"crypto/rand"
	"encoding/binary"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// interceptReads calls before whenever a process reads a file. The read waits until before has returned.
// stop waits for the current call.
func (l *lab) interceptReads(path string, before func()) (stop func()) {
	l.Helper()
	fd, err := unix.FanotifyInit(unix.FAN_CLASS_CONTENT|unix.FAN_CLOEXEC|unix.FAN_NONBLOCK, unix.O_RDONLY|unix.O_CLOEXEC)
	l.check(err)
	events := os.NewFile(uintptr(fd), "fanotify")
	var serving sync.WaitGroup
	stop = sync.OnceFunc(func() {
		events.Close() // allows the pending reads
		serving.Wait()
	})
	l.Cleanup(stop)
	l.check(unix.FanotifyMark(fd, unix.FAN_MARK_ADD, unix.FAN_ACCESS_PERM, unix.AT_FDCWD, path))

	serving.Go(func() {
		var event unix.FanotifyEventMetadata
		for binary.Read(events, binary.NativeEndian, &event) == nil {
			before()
			allow := unix.FanotifyResponse{Fd: event.Fd, Response: unix.FAN_ALLOW}
			_ = binary.Write(events, binary.NativeEndian, allow) // the reader may have been killed
			unix.Close(int(event.Fd))
		}
	})
	return stop
}

// interceptBackups makes the file a/table of countingShop change whenever a backup reads it outside a pause,
// so that every backup needs a pause. It calls before for each read.
func (c checkout) interceptBackups(before func(isPaused bool)) (stop func()) {
	c.Helper()
	table := filepath.Join(c.path, "a/table")
	change := func() {
		if err := os.WriteFile(table, []byte(rand.Text()), 0o644); err != nil {
			c.Error(err)
		}
	}
	change()

	return c.interceptReads(table, func() {
		isPaused := c.hasFrozenPod("n1")
		if !isPaused {
			change()
		}
		before(isPaused)
	})
}

func (l *lab) hasFrozenPod(node string) bool {
	pods, _ := os.ReadDir(filepath.Join(l.dir, node, "data/keeper/memory/freezes")) // the first freeze creates it
	return len(pods) > 0
}

// awaitCounting waits until both services of countingShop have counted further.
func (c checkout) awaitCounting() {
	c.Helper()
	c.sh(`count() { cat b/n 2>/dev/null || true; }; for step in 1 2; do
		before=$(count); for i in $(seq 1200); do sleep 0.1; test "$(count)" = "$before" || continue 2; done; exit 1
	done`)
}

func TestFailureInEachPhaseOfABackup(t *testing.T) {
	l := startCheckoutLab(t, 1)
	c := l.newBackedUpCheckout(fmt.Sprintf(countingShop, `volumes: ["./a:/d"]`, `volumes: ["./b:/d"]`, "{}"))
	c.sh(applyInPlace)
	c.awaitCounting()
	first := strings.TrimSpace(c.sh(createHostBackup + " -q"))

	for _, failure := range []struct {
		name   string
		inject func(backup *exec.Cmd)
		repair func()
	}{
		{"lost client", func(backup *exec.Cmd) { l.check(backup.Process.Kill()) }, func() {}},
		{"killed agent", func(*exec.Cmd) { l.killAgent("n1") }, func() {}},
		{"power cut", func(*exec.Cmd) { l.killUnpredicted("the only node fails", "n1") }, func() {
			l.lab("up")
			l.awaitNode(recoveryTimeout, "n1", "True AgentReady")
		}},
	} {
		for _, inPause := range []bool{false, true} {
			t.Logf("%s, in the pause: %t", failure.name, inPause)
			c.interruptBackup(inPause, failure.inject)
			failure.repair()

			c.awaitCounting()
			c.sh("skein backup verify ../backups --passphrase-file ../pass --from " + first)
			c.sh(createHostBackup + "; skein backup verify ../backups --passphrase-file ../pass")
		}
	}
}

// interruptBackup holds a backup while it reads a file, before or in its pause, and calls inject. The backup
// must then fail.
func (c checkout) interruptBackup(inPause bool, inject func(backup *exec.Cmd)) {
	c.Helper()
	reached := make(chan struct{})
	injected := make(chan struct{})
	hold := sync.OnceFunc(func() {
		close(reached)
		<-injected
	})
	stop := c.interceptBackups(func(isPaused bool) {
		if isPaused == inPause {
			hold()
		}
	})
	defer stop()
	release := sync.OnceFunc(func() { close(injected) })
	defer release()

	var output strings.Builder
	backup := c.command("skein", "backup", "create", filepath.Join(c.path, "../backups"), "--passphrase-file", filepath.Join(c.path, "../pass"))
	backup.Stderr = &output
	c.check(backup.Start())
	exited := make(chan error, 1)
	go func() { exited <- backup.Wait() }()

	select {
	case err := <-exited:
		c.Fatalf("the backup has ended before the failure: %v\n%s", err, &output)
	case <-reached:
	}
	inject(backup)
	release()

	err := <-exited
	c.Logf("the backup has ended with %v\n%s", err, &output)
	if err == nil {
		c.Error("the interrupted backup succeeded")
	}
}

func TestScheduleHasOneLongPauseADay(t *testing.T) {
	const (
		// One missed check would make the service unhealthy.
		first = `volumes: ["./a:/d"]
    healthcheck: {test: [CMD, sh, -c, "true"], interval: 1s, timeout: 8s, retries: 1}`
		slowRead = 10 * time.Second
	)
	now := time.Now().UTC()
	window := fmt.Sprintf("x-skein: {update: {mode: notify, window: daily %s-%s}}", now.Format("15:04"), now.Add(2*time.Hour).Format("15:04"))
	c := startCheckoutLab(t, 1).newBackedUpCheckout(fmt.Sprintf(countingShop, first, `volumes: ["./b:/d"]`, "{}") + window)
	c.sh(applyInPlace)
	c.awaitCounting()

	const describePods = `skein get pods -n shop -o json | jq -c '.items[] | [.metadata.uid, .status.conditions, .status.containerStatuses[].restartCount]'`
	pods := c.sh(describePods)
	c.interceptBackups(func(isPaused bool) {
		if isPaused {
			time.Sleep(slowRead)
		}
	})

	// A user's backup has only the short pause.
	c.exits(1, createHostBackup, "/a on n1", "3s", "a schedule saves it once a day with a longer pause")

	c.sh(createHostBackup + " --schedule '* * * * *' --node n1")
	whole := c.awaitScheduledBackup(filepath.Join(c.path, "../backups"), time.Time{})
	c.Log(c.awaitStatus("project shop writes too quickly for a pause of 3s, so it is paused for about", "skein volume mirror"))

	const extract = extractFromHost + " --to ../number --from "
	c.sh(`n() { ` + extract + whole.ID + ` --path ./$1/n >&2; cat ../number; }; test "$(n a)" -ge "$(n b)"`)

	// The next backup of the day has no long pause.
	c.sh(`for i in $(seq 300); do skein backup schedules | grep Incomplete && exit; sleep 1; done; exit 1`)
	c.sh("skein backup ls ../backups; skein status || true")

	c.awaitCounting()
	if got := c.sh(describePods); got != pods {
		t.Errorf("the pauses have changed the Pods from\n%s\nto\n%s", pods, got)
	}
}
