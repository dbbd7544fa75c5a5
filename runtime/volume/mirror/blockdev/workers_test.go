package blockdev

import (
	"bytes"
	"runtime"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// addPipe adds a pipe to a pool, which calls handle for each byte. It returns a function that sends one.
func addPipe(t *testing.T, p *workerPool, handle func()) (send func()) {
	var fds [2]int
	if err := unix.Pipe2(fds[:], unix.O_CLOEXEC|unix.O_NONBLOCK); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		p.remove(fds[0])
		unix.Close(fds[0])
		unix.Close(fds[1])
	})

	err := p.add(fds[0], func(buf []byte) {
		if _, err := unix.Read(fds[0], buf[:1]); err != nil {
			t.Errorf("the handler was called, but its read fails: %v", err)
		}
		p.resume(fds[0])
		handle()
	})
	if err != nil {
		t.Fatal(err)
	}

	return func() {
		if _, err := unix.Write(fds[1], []byte{0}); err != nil {
			t.Fatal(err)
		}
	}
}

// burst has the handlers of some new pipes run at the same time, three for each pipe.
func burst(t *testing.T, p *workerPool, pipes int) {
	const callsPerPipe = 3
	started := make(chan struct{})
	finish := make(chan struct{})
	defer close(finish)

	for range pipes {
		send := addPipe(t, p, func() {
			started <- struct{}{}
			<-finish
		})
		for range callsPerPipe {
			send()
		}
	}

	for i := range pipes * callsPerPipe {
		select {
		case <-started:
		case <-time.After(time.Minute):
			t.Fatalf("%d blocked handlers keep the next one from starting", i)
		}
	}
}

func TestBlockedHandlersDelayNoOther(t *testing.T) {
	t.Parallel()
	p := newWorkerPool(time.Hour)
	burst(t, p, 5)
	burst(t, p, 10) // takes the spare workers, and new ones
}

func TestSpareWorkersExit(t *testing.T) {
	countWorkers := func() int {
		stacks := make([]byte, 4<<20)
		n := runtime.Stack(stacks, true)
		return bytes.Count(stacks[:n], []byte("(*workerPool).work("))
	}
	others := countWorkers()
	p := newWorkerPool(time.Millisecond)

	// The second burst shows that some workers have stayed.
	for range 2 {
		burst(t, p, 10)

		deadline := time.Now().Add(time.Minute)
		for countWorkers()-others > maxWaiting {
			if time.Now().After(deadline) {
				t.Fatalf("the idle pool has %d workers, want %d", countWorkers()-others, maxWaiting)
			}
			time.Sleep(time.Millisecond)
		}
	}
}
