package containerstop

import (
	"bufio"
	"context"
	"io"
	"os/exec"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
)

func TestParseSignal(t *testing.T) {
	t.Parallel()
	tests := map[string]syscall.Signal{
		"": syscall.SIGTERM, "SIGQUIT": syscall.SIGQUIT, "quit": syscall.SIGQUIT, "3": syscall.SIGQUIT, "SIGWINCH": syscall.SIGWINCH,
		"SIGRTMIN+3": 37, "RTMIN": 34, "SIGRTMAX-1": 63, "SIGRTMAX": 64,
		"0": syscall.SIGTERM, "65": syscall.SIGTERM, "-9": syscall.SIGTERM, "SIGRTMIN+99": syscall.SIGTERM, "SIGRTMAX+1": syscall.SIGTERM, "NONE": syscall.SIGTERM,
	}
	for name, want := range tests {
		if got := ParseSignal(name); got != want {
			t.Errorf("ParseSignal(%q) = %d, want %d", name, got, want)
		}
	}
}

func TestResendWhenHandled(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		states  []disposition // states[0] applies when the first signal is sent
		resends int
	}{
		"has a handler":            {[]disposition{signalCaught}, 0},
		"never handles the signal": {[]disposition{signalDiscarded, signalUnknown, signalDiscarded}, 0},
		"installs a handler":       {[]disposition{signalDiscarded, signalDiscarded, signalCaught}, 1},
		"is busy starting":         {[]disposition{signalUnknown, signalUnknown, signalCaught}, 1},
		"is an init program":       {[]disposition{signalAwaited, signalUnknown, signalAwaited}, 0},
		"executes an init program": {[]disposition{signalDiscarded, signalUnknown, signalAwaited}, 1},
		"was forking":              {[]disposition{signalAwaited, signalDiscarded, signalCaught}, 1},
		"has the signal pending":   {[]disposition{signalAwaited, signalCaught}, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
			defer cancel()
			reads := 0
			resends := 0
			read := func() disposition { reads++; return tt.states[min(reads, len(tt.states)-1)] }
			resendWhenHandled(ctx, tt.states[0], read, func() { resends++ })
			if resends != tt.resends {
				t.Errorf("%s: %d resends, want %d", name, resends, tt.resends)
			}
		})
	}
}

func TestStopSignalReachesLateHandler(t *testing.T) {
	t.Parallel()
	// An ignored signal is discarded, just like a signal that the first process of a PID namespace
	// does not handle.
	cmd := exec.CommandContext(t.Context(), "sh", "-c", `trap "" TERM; echo started; read line; trap "exit 7" TERM; for i in $(seq 300); do sleep 0.1; done`)
	in, _ := cmd.StdinPipe()
	out, _ := cmd.StdoutPipe()
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	bufio.NewReader(out).ReadString('\n')
	stop, err := SendSignal(t.Context(), cmd.Process.Pid, syscall.SIGTERM, func(sig syscall.Signal) error { return cmd.Process.Signal(sig) })
	if err != nil {
		t.Fatal(err)
	}
	defer stop()
	io.WriteString(in, "\n")
	cmd.Wait()
	if cmd.ProcessState.ExitCode() != 7 {
		t.Errorf("%v, want exit status 7 from the handler", cmd.ProcessState)
	}
}
