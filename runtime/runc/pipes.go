package runc

import (
	"context"
	"io"
	"os"
	"reflect"
	"sync"
	"time"

	"github.com/skein-dev/skein/runtime/container"
)

// pipes holds the stdio pipes of an exec command.
type pipes struct {
	parent, child [3]*os.File
	readers       []*output
	drained       chan struct{} // closed when stdout and stderr reach EOF
	discarded     chan struct{} // closed by discard
}

// openPipes creates the pipes for a command. They are owned by the Pod's root user, so that the
// command can reopen them.
func openPipes(spec container.ExecSpec, root int) (_ *pipes, err error) {
	p := &pipes{drained: make(chan struct{}), discarded: make(chan struct{})}
	defer func() {
		if err != nil {
			p.close()
		}
	}()
	for i := range p.child {
		if i == 2 && sameWriter(spec.Stdout, spec.Stderr) {
			if p.child[2], err = duplicate(p.child[1]); err != nil {
				return nil, err
			}
			break // sharing one pipe serializes writes to the writer
		}
		r, w, err := os.Pipe()
		if err != nil {
			return nil, err
		}

		p.parent[i] = r
		p.child[i] = w
		if i == 0 {
			p.parent[i] = w
			p.child[i] = r
		}
		if root > 0 {
			if err := p.child[i].Chown(root, root); err != nil {
				return nil, err
			}
		}
	}
	return p, nil
}

// sameWriter reports whether a and b are the same writer.
func sameWriter(a, b io.Writer) bool {
	return a != nil && b != nil && reflect.TypeOf(a).Comparable() && reflect.TypeOf(b).Comparable() && a == b
}

// copy starts copying between the pipes and the streams in spec.
func (p *pipes) copy(spec container.ExecSpec) {
	go func() { // if the command exits first, this goroutine ends when the pending read of Stdin returns
		if spec.Stdin != nil {
			_, _ = io.Copy(p.parent[0], spec.Stdin)
		}
		_ = p.parent[0].Close()
	}()
	var outputs sync.WaitGroup
	for i, w := range []io.Writer{1: spec.Stdout, 2: spec.Stderr} {
		if p.parent[i] == nil || i == 0 {
			continue
		}
		if w == nil {
			w = io.Discard
		}
		out := &output{dst: w}
		p.readers = append(p.readers, out)
		outputs.Go(func() {
			if _, err := io.Copy(out, p.parent[i]); err != nil { // the client is gone and will usually cancel the call next
				select {
				case <-p.discarded:
					_, _ = io.Copy(io.Discard, p.parent[i])
				case <-time.After(time.Second):
				}
			}
			_ = p.parent[i].Close() // further writes by the command fail
		})
	}
	go func() { // exits when both outputs are closed
		outputs.Wait()
		close(p.drained)
	}()
}

// await waits until all output has been delivered, even to a slow reader. It returns false if ctx
// is done first.
func (p *pipes) await(ctx context.Context) bool {
	select {
	case <-p.drained:
		return true
	case <-ctx.Done():
		return false
	}
}

// discard closes stdin and discards all further output.
func (p *pipes) discard() {
	close(p.discarded)
	_ = p.parent[0].Close()
	for _, out := range p.readers {
		out.discard()
	}
}

// An output is a writer whose destination can be disconnected concurrently.
type output struct {
	mu  sync.Mutex
	dst io.Writer
}

func (o *output) Write(b []byte) (int, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.dst.Write(b)
}

// discard disconnects the destination, waiting for any write in progress.
func (o *output) discard() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.dst = io.Discard
}

func (p *pipes) closeChild() {
	for _, f := range p.child {
		_ = f.Close()
	}
}

func (p *pipes) close() {
	p.closeChild()
	for _, f := range p.parent {
		_ = f.Close()
	}
}
