package volumes

import (
	"cmp"
	"context"
	"io"
)

// A pipe is the caller's end of a streaming call within one agent. Its methods return when the context
// ends, even if the callee is blocked on a disk.
type pipe[Req, Resp any] struct {
	ctx       context.Context
	requests  chan *Req
	responses chan *Resp
	// consumed ends the callee's Send, after which it reuses the memory of the message.
	consumed chan struct{}
	holding  bool // a response has not been consumed

	done chan struct{} // closed when err is set
	err  error
}

// startPipe runs serve until it returns or ctx is canceled.
func startPipe[Req, Resp any](ctx context.Context, serve func(context.Context, stream[Resp, Req]) error) *pipe[Req, Resp] {
	p := &pipe[Req, Resp]{
		ctx: ctx, requests: make(chan *Req, 1), responses: make(chan *Resp), consumed: make(chan struct{}, 1), done: make(chan struct{}),
	}
	go func() {
		defer close(p.done)
		p.err = serve(ctx, calleeEnd[Req, Resp]{p})
	}()
	return p
}

// consume releases the last response. Each call on the pipe implies that the caller has finished with it.
func (p *pipe[Req, Resp]) consume() {
	if p.holding {
		p.holding = false
		p.consumed <- struct{}{}
	}
}

func (p *pipe[Req, Resp]) Send(m *Req) error {
	p.consume()
	select {
	case p.requests <- m:
		return nil
	case <-p.done:
		return io.EOF
	case <-p.ctx.Done():
		return context.Cause(p.ctx)
	}
}

func (p *pipe[Req, Resp]) Receive() (*Resp, error) {
	p.consume()
	select {
	case m := <-p.responses:
		p.holding = true
		return m, nil
	case <-p.done:
		return nil, cmp.Or(p.err, io.EOF)
	case <-p.ctx.Done():
		return nil, context.Cause(p.ctx)
	}
}

type calleeEnd[Req, Resp any] struct{ pipe *pipe[Req, Resp] }

func (c calleeEnd[Req, Resp]) Send(m *Resp) error {
	p := c.pipe
	select {
	case p.responses <- m:
	case <-p.ctx.Done():
		return context.Cause(p.ctx)
	}

	select {
	case <-p.consumed:
		return nil
	case <-p.ctx.Done():
		return context.Cause(p.ctx)
	}
}

func (c calleeEnd[Req, Resp]) Receive() (*Req, error) {
	select {
	case m := <-c.pipe.requests:
		return m, nil
	case <-c.pipe.ctx.Done():
		return nil, context.Cause(c.pipe.ctx)
	}
}
