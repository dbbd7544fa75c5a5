package api

import (
	"bytes"
	"compress/gzip"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net/http"
	"reflect"
	"slices"
	"strings"
	"sync"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"
	"connectrpc.com/connect/v2/connectproto"

	objects "github.com/skein-dev/skein/agent/api/connect"
	"github.com/skein-dev/skein/agent/object/inflight"
	"github.com/skein-dev/skein/agent/object/inputsize"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// Maximum sizes of an RPC message in bytes.
const (
	maxMessage = 8 << 20
	// maxManifestMessage is above the 16 MiB limit on manifests, so that an oversized manifest gets
	// the more helpful error for that limit.
	maxManifestMessage = 18 << 20
)

const (
	// messageCopies is how many times its size Connect needs to decode a message: twice for a
	// growing buffer, and once for the result.
	messageCopies = 3
	// perMessageValue is the memory of a decoded field or list item in bytes.
	perMessageValue = 128
)

// carriesManifest reports whether the request of a procedure can contain manifests.
func carriesManifest(procedure string) bool {
	return slices.Contains([]string{
		skeinv1connect.ClusterServiceApplyProcedure, skeinv1connect.ClusterServiceDeleteProcedure, skeinv1connect.RolloutServiceSubmitReleaseProcedure,
	}, procedure)
}

func messageLimit(procedure string) int {
	if carriesManifest(procedure) {
		return maxManifestMessage
	}
	return maxMessage
}

// mountClientServices adds the RPCs of clients to mux.
func (s *Server) mountClientServices(mux *http.ServeMux) {
	server := connect.NewServer(s.translated, exchangeFormats, authorized(s.Server))
	s.registerClientServices(server)
	connecthttp.Mount(accountingMux{mux}, server,
		connecthttp.WithConditionalOptions(func(spec connect.Spec) []connecthttp.Option {
			return []connecthttp.Option{connecthttp.WithReadMaxBytes(messageLimit(spec.Procedure))}
		}),
		connecthttp.WithCodecs(measuringCodec{connectproto.NewBinaryCodec()}, measuringCodec{connectproto.NewJSONCodec()}),
		connecthttp.WithCompressors(s.Compressors()...), connecthttp.WithCompressMinBytes(objects.CompressMinBytes))
}

// An accountingMux gives each procedure a messageBody to read.
type accountingMux struct{ mux *http.ServeMux }

func (m accountingMux) Handle(pattern string, next http.Handler) {
	m.mux.HandleFunc(pattern, func(w http.ResponseWriter, r *http.Request) {
		media := strings.ToLower(strings.TrimSpace(r.Header.Get("Content-Type")))
		body := &messageBody{
			ReadCloser: r.Body, request: r, claim: inflight.From(r.Context()),
			enveloped: strings.HasPrefix(media, "application/grpc") || strings.HasPrefix(media, "application/connect+"),
		}
		r = r.WithContext(context.WithValue(r.Context(), messageBodyKey{}, body))
		r.Body = body
		next.ServeHTTP(w, r)
	})
}

type messageBodyKey struct{}

// A messageBody accounts for each message of an RPC before Connect can read it. It reads nothing
// until the call has been authorized.
type messageBody struct {
	io.ReadCloser
	request   *http.Request
	claim     *inflight.Claim
	enveloped bool // each message has a prefix; otherwise the body is one message

	pending  []byte
	pooled   *[]byte // the buffer of pending, if it is from chunkBuffers
	err      error   // follows pending
	messages int     // whose prefix has been read
	held     int     // the buffered bytes of the current message, unless it is the first
}

// hold accounts for memory of the current message. That of the first message stays until the call
// ends, because a handler keeps the message that describes its call.
func (b *messageBody) hold(bytes int) error {
	err := b.claim.Buffer(bytes)
	if err == nil && b.messages > 1 {
		b.held += bytes
	}
	return err
}

func (b *messageBody) Read(p []byte) (int, error) {
	for len(b.pending) == 0 {
		b.release()
		if b.err != nil {
			return 0, b.err
		}
		if b.enveloped {
			b.pending, b.err = b.readEnvelope()
		} else {
			b.pending, b.err = b.readUnary()
			if b.err == nil {
				b.err = io.EOF
			}
		}
		if errors.As(b.err, new(*inputsize.Error)) { // the code that Connect uses for its own limit
			b.err = connect.NewError(connect.CodeResourceExhausted, b.err.Error())
		}
	}
	n := copy(p, b.pending)
	b.pending = b.pending[n:]
	return n, nil
}

func (b *messageBody) readUnary() ([]byte, error) {
	data, err := b.claim.ReadAll(b.ReadCloser, b.request.ContentLength, messageLimit(b.request.URL.Path))
	if err == nil {
		err = b.admit(data, b.request.Header.Get("Content-Encoding") == "gzip")
	}
	if err != nil {
		return nil, err
	}
	return data, nil
}

func (b *messageBody) readEnvelope() ([]byte, error) {
	const compressedFlag = 1
	if err := b.hold(-b.held); err != nil {
		return nil, err
	}
	var prefix [5]byte // flags and length
	if _, err := io.ReadFull(b.ReadCloser, prefix[:]); err != nil {
		return nil, err
	}
	length := int(binary.BigEndian.Uint32(prefix[1:]))
	limit := messageLimit(b.request.URL.Path)
	if length > limit {
		return nil, inflight.TooLarge(limit)
	}
	b.messages++
	if err := b.hold(length); err != nil {
		return nil, err
	}
	data := b.allocate(len(prefix) + length)
	copy(data, prefix[:])
	if _, err := io.ReadFull(b.ReadCloser, data[len(prefix):]); errors.Is(err, io.EOF) {
		return nil, io.ErrUnexpectedEOF
	} else if err != nil {
		return nil, err
	}
	if err := b.admit(data[len(prefix):], prefix[0]&compressedFlag != 0); err != nil {
		return nil, err
	}
	return data, nil
}

// chunkBufferSize has room for a message with a chunk of 256 KiB.
const chunkBufferSize = 257 << 10

// chunkBuffers has the buffers for the messages of uploads, which would otherwise cause a garbage
// collection every few megabytes.
var chunkBuffers = sync.Pool{New: func() any { return new(make([]byte, chunkBufferSize)) }}

// allocate returns a buffer that is valid until release. Its capacity is less than twice size.
func (b *messageBody) allocate(size int) []byte {
	if size <= chunkBufferSize/2 || size > chunkBufferSize {
		return make([]byte, size)
	}

	b.pooled = chunkBuffers.Get().(*[]byte)
	return (*b.pooled)[:size]
}

func (b *messageBody) release() {
	b.pending = nil
	if b.pooled != nil {
		chunkBuffers.Put(b.pooled)
		b.pooled = nil
	}
}

// admit accounts for decoding a message.
func (b *messageBody) admit(data []byte, compressed bool) error {
	size := len(data)
	procedure := b.request.URL.Path
	if compressed {
		limit := messageLimit(procedure)
		size = expandedSize(data, limit+1)
		if size > limit {
			return inflight.TooLarge(limit)
		}
	}
	if carriesManifest(procedure) {
		return b.claim.Wait(b.request.Context(), messageCopies*size)
	}
	// Other calls can last indefinitely, so they must not get the turn.
	return b.hold(messageCopies * size)
}

// expandedSize returns the size of gzip data after decompression, up to limit.
func expandedSize(data []byte, limit int) int {
	r, err := gzip.NewReader(bytes.NewReader(data))
	if err != nil {
		return len(data) // Connect reports the error
	}
	n, _ := io.CopyN(io.Discard, r, int64(limit)) // as above
	return max(len(data), int(n))
}

// A measuringCodec rejects a message with too many values before it is decoded. Two bytes of
// protobuf can be a list item of a hundred bytes.
type measuringCodec struct{ connect.Codec }

// maxMessageValues allows for a reference to each object of the largest manifest.
const maxMessageValues = 50_000

func (c measuringCodec) UnmarshalRead(ctx context.Context, src io.Reader, msg any) error {
	buffer, ok := src.(*bytes.Buffer)
	if !ok {
		buffer = new(bytes.Buffer)
		if _, err := buffer.ReadFrom(src); err != nil {
			return err
		}
	}
	var size inputsize.Size
	var err error
	if c.Name() == connect.CodecNameJSON {
		size = inputsize.JSON(buffer.Bytes())
	} else if size, err = inputsize.Protobuf(buffer.Bytes(), reflect.TypeOf(msg).Elem()); err != nil {
		return err
	}
	if size.Depth > inputsize.MaxDepth {
		return size.Check()
	}
	if size.Values > maxMessageValues {
		return &inputsize.Error{Problem: fmt.Sprintf("contains more than %d values", maxMessageValues)}
	}
	if body, ok := ctx.Value(messageBodyKey{}).(*messageBody); ok {
		if err := body.hold(perMessageValue * size.Values); err != nil {
			return err
		}
	}
	return c.Codec.UnmarshalRead(ctx, buffer, msg)
}
