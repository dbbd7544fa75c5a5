//go:build lab

package labtest

import (
	"context"
	"net"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"

	"github.com/skein-dev/skein/agent/object/release"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// Exit codes of "skein apply".
const (
	applyPassed = 0
	applyFailed = 1
	applyUndone = 4
)

// A finishFunc waits for a command, and checks its exit code and parts of its output.
type finishFunc func(code int, parts ...string)

// startSkein runs skein in the background.
func (l *lab) startSkein(args ...string) finishFunc {
	l.Helper()
	var output strings.Builder
	cmd := l.command("skein", args...)
	cmd.Stdout = &output
	cmd.Stderr = &output
	l.check(cmd.Start())

	wait := func() {
		err := cmd.Wait()
		l.Logf("$ skein %s: %v\n%s", strings.Join(args, " "), err, &output)
	}
	l.Cleanup(func() {
		if cmd.ProcessState == nil {
			_ = cmd.Process.Kill() // it may have exited
			wait()
		}
	})

	return func(code int, parts ...string) {
		l.Helper()
		wait()
		if got := cmd.ProcessState.ExitCode(); got != code {
			l.Fatalf("exit code %d, want %d", got, code)
		}
		contains(l, "the output", output.String(), parts...)
	}
}

// awaitPhase waits until a project's trial is in one of the phases, and returns that phase. It watches the
// API of n1, because some phases are shorter than a run of the CLI.
func (l *lab) awaitPhase(project string, phases ...release.TrialPhase) release.TrialPhase {
	l.Helper()
	ctx, cancel := context.WithTimeout(l.Context(), drillTimeout)
	defer cancel()

	dial := func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", filepath.Join(l.dir, "n1", "skein.sock"))
	}
	socket := &http.Client{Transport: &http.Transport{DialContext: dial, DisableKeepAlives: true}}
	client := skeinv1connect.NewRolloutServiceClient(connect.NewClient(connecthttp.NewTransport(socket, "http://n1")))

	for ; ctx.Err() == nil; time.Sleep(20 * time.Millisecond) { // the trial or the agent has yet to start
		progress := watchUntilPhase(ctx, client, project, phases)
		if progress.GetTrial() == nil {
			continue
		}
		if progress.GetDone() {
			l.Fatalf("the trial has ended before %v: %s", phases, progress.GetFailure().GetMessage())
		}
		return release.TrialPhase(progress.GetTrial().GetPhase())
	}
	l.Fatalf("timed out waiting for a trial in %v", phases)
	return ""
}

// watchUntilPhase follows the newest release until it ends or is in one of the phases. It returns nil if
// the watch fails.
func watchUntilPhase(ctx context.Context, client skeinv1connect.RolloutServiceClient, project string, phases []release.TrialPhase) *skeinv1.ReleaseProgress {
	stream, err := client.WatchRelease(ctx, &skeinv1.WatchReleaseRequest{Namespace: project})
	if err != nil {
		return nil
	}

	for {
		progress, err := stream.Receive()
		if err != nil {
			return nil
		}
		if progress.GetDone() || slices.Contains(phases, release.TrialPhase(progress.GetTrial().GetPhase())) {
			return progress
		}
	}
}
