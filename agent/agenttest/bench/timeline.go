package main

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"
)

// A timeline collects the steps of a failover from watches and logs. All nodes of a lab use the
// host's clock.
type timeline struct {
	cancel  context.CancelFunc
	watches sync.WaitGroup

	mu     sync.Mutex
	events []timelineEvent
}

type timelineEvent struct {
	at   time.Time
	text string
}

// startTimeline watches the nodes and a namespace's Pods through one node. The caller must call stop.
func (l *lab) startTimeline(node, namespace string) (*timeline, error) {
	ctx, cancel := context.WithCancel(l.ctx)
	t := &timeline{cancel: cancel}
	socket := filepath.Join("/run/skein/lab", labName, node, "skein.sock")

	for kind, describe := range map[string]func([]string) string{"nodes": describeNodeRow, "pods": describePodRow} {
		cmd := exec.CommandContext(ctx, filepath.Join(l.b.bin, "skein"),
			"--socket", socket, "get", kind, "-n", namespace, "-w", "-o", "wide", "--no-headers")
		cmd.Env = l.env
		cmd.Stderr = os.Stderr
		if err := t.follow(cmd, describe); err != nil {
			t.stop()
			return nil, err
		}
	}
	return t, nil
}

// describeNodeRow takes the row NAME STATUS ….
func describeNodeRow(row []string) string { return "node " + row[0] + ": " + row[1] }

// describePodRow takes the row NAME READY STATUS RESTARTS … NODE REVISION.
func describePodRow(row []string) string {
	return fmt.Sprintf("pod %s on %s: %s, %s ready, %s restarts", row[0], row[len(row)-2], row[2], row[1], row[3])
}

// follow starts a watch, and adds an event whenever the description of an object changes.
func (t *timeline) follow(cmd *exec.Cmd, describe func(row []string) string) error {
	out, err := cmd.StdoutPipe()
	if err != nil {
		return err
	}
	if err := cmd.Start(); err != nil {
		return err
	}

	t.watches.Go(func() {
		last := map[string]string{} // by name
		for rows := bufio.NewScanner(out); rows.Scan(); {
			row := strings.Fields(rows.Text())
			if len(row) < 4 {
				continue
			}
			if text := describe(row); text != last[row[0]] {
				last[row[0]] = text
				t.add(time.Now(), text)
			}
		}
		_ = cmd.Wait() // it was stopped, or has printed its error
	})
	return nil
}

// stop ends the watches. It may be called repeatedly.
func (t *timeline) stop() {
	t.cancel()
	t.watches.Wait()
}

func (t *timeline) add(at time.Time, text string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.events = append(t.events, timelineEvent{at, text})
}

// addLog adds the lines of a log that start with a time, in slog's format or that of "skein logs -t".
func (t *timeline) addLog(source, log string) {
	for line := range strings.Lines(log) {
		stamp, text, _ := strings.Cut(strings.TrimPrefix(line, "time="), " ")
		if at, err := time.Parse(time.RFC3339, stamp); err == nil {
			t.add(at, fmt.Sprintf("%s: %.200s", source, strings.TrimSpace(text)))
		}
	}
}

// addAgentLogs adds the logs of all nodes but one. They include the lines of the mirror processes.
func (t *timeline) addAgentLogs(except string) {
	first := otherNode(except)
	for _, node := range []string{first, otherNode(except, first)} {
		log, err := os.ReadFile(filepath.Join("/run/skein/lab", labName, node, "agent.log"))
		if err != nil {
			t.add(time.Now(), err.Error())
		}
		t.addLog(node, string(log))
	}
}

// addContainerLog adds the lines of a Deployment's log that match a regular expression.
func (t *timeline) addContainerLog(l *lab, namespace, deployment, pattern string) {
	log, err := l.skein("logs", "deploy/"+deployment, "-n", namespace, "--timestamps", "--prefix=false", "--grep", pattern)
	if err != nil {
		t.add(time.Now(), err.Error())
	}
	t.addLog(deployment, log)
}

// print prints the events from start on, with the seconds since then.
func (t *timeline) print(start time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()

	slices.SortStableFunc(t.events, func(a, b timelineEvent) int { return a.at.Compare(b.at) })
	for _, event := range t.events {
		if !event.at.Before(start) {
			fmt.Fprintf(os.Stderr, "bench: %7.2f s  %s\n", event.at.Sub(start).Seconds(), event.text)
		}
	}
}
