package api

import (
	"context"
	"errors"
	"io"
	"net/http"
	"sync"
)

// inProcess is a transport that calls a handler of this agent with a client's credential. Both
// bodies stream, as in HTTP/2.
type inProcess struct {
	handler       http.Handler
	authorization string
}

// withoutValues hides the values of a context, so that a call is served like one from the network.
type withoutValues struct{ context.Context }

func (withoutValues) Value(any) any { return nil }

var errAborted = errors.New("the handler aborted the response")

func (t inProcess) RoundTrip(r *http.Request) (*http.Response, error) {
	ctx, cancel := context.WithCancel(withoutValues{r.Context()})
	in := r.Clone(ctx)
	in.Proto = "HTTP/2.0"
	in.ProtoMajor = 2
	in.ProtoMinor = 0
	in.RequestURI = r.URL.RequestURI()
	in.Header.Set("Authorization", t.authorization)
	if in.Body == nil {
		in.Body = http.NoBody
	} else if in.ContentLength == 0 && in.Body != http.NoBody {
		in.ContentLength = -1
	}
	input := in.Body
	body, output := io.Pipe()
	w := &pipeResponse{header: http.Header{}, output: output, started: make(chan *http.Response, 1)}
	context.AfterFunc(ctx, func() {
		_ = output.CloseWithError(ctx.Err()) // keeps an earlier result
		_ = input.Close()                    // unblocks the handler
	})
	go func() {
		defer cancel()
		defer func() {
			if recover() != nil { // the handler has logged the cause
				w.WriteHeader(http.StatusInternalServerError)
				_ = output.CloseWithError(errAborted) // always returns nil
			}
		}()
		t.handler.ServeHTTP(w, in)
		w.Flush()
		_ = output.CloseWithError(ctx.Err()) // always returns nil
	}()
	select {
	case resp := <-w.started:
		resp.Request = r
		resp.Body = cancelOnClose{body, cancel}
		return resp, nil
	case <-r.Context().Done():
		return nil, r.Context().Err()
	}
}

// pipeResponse is the http.ResponseWriter of an inProcess call.
type pipeResponse struct {
	header  http.Header
	output  io.Writer
	once    sync.Once
	started chan *http.Response
}

func (w *pipeResponse) Header() http.Header { return w.header }

func (w *pipeResponse) WriteHeader(status int) {
	if status < http.StatusOK {
		return
	}
	w.once.Do(func() {
		w.started <- &http.Response{
			Status: http.StatusText(status), StatusCode: status, Proto: "HTTP/2.0", ProtoMajor: 2, Header: w.header.Clone(), ContentLength: -1,
		}
	})
}

func (w *pipeResponse) Flush() { w.WriteHeader(http.StatusOK) }

func (w *pipeResponse) Write(p []byte) (int, error) {
	w.Flush()
	return w.output.Write(p)
}

type cancelOnClose struct {
	io.Reader
	cancel context.CancelFunc
}

func (c cancelOnClose) Close() error {
	c.cancel()
	return nil
}
