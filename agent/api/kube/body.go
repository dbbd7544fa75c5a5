package kube

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net/http"
	"reflect"
	"strings"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apiserver/pkg/endpoints/request"

	"github.com/skein-dev/skein/agent/object/inflight"
	"github.com/skein-dev/skein/agent/object/inputsize"
	"github.com/skein-dev/skein/consensus/state"
)

// MaxBody is the maximum size of a request body in bytes.
const MaxBody = 3 << 20

// maxDeleteOptions limits the body of a deletion in bytes. Its decoder accepts types other than the
// resource's, so a body in protobuf cannot be measured.
const maxDeleteOptions = 16 << 10

// admitBody reads the body of a write and rejects it if it is too large to decode. It then waits
// for the memory that the write needs, and returns the request to pass to the handler.
func (e *endpoint) admitBody(r *http.Request, info *request.RequestInfo) (*http.Request, error) {
	ctx := r.Context()
	claim := inflight.From(r.Context())
	body, err := claim.ReadAll(r.Body, r.ContentLength, MaxBody)
	if err != nil {
		return nil, bodyError(ctx, err)
	}
	if r.Method == http.MethodDelete && len(body) > maxDeleteOptions {
		return nil, &inputsize.Error{Problem: "is too large for the options of a deletion"}
	}
	media, _, _ := strings.Cut(r.Header.Get("Content-Type"), ";")
	media = strings.ToLower(strings.TrimSpace(media))
	var size inputsize.Size
	switch media {
	case runtime.ContentTypeYAML, string(types.ApplyYAMLPatchType):
		size, err = inputsize.YAML(body, func(bytes int) error { return claim.Wait(ctx, bytes) })
	case runtime.ContentTypeProtobuf:
		if r.Method != http.MethodDelete {
			size, err = e.measureProtobuf(body)
		}
	default:
		size = inputsize.JSON(body)
	}
	if err == nil {
		err = size.Check()
	}
	if err == nil {
		err = e.reserve(ctx, info, types.PatchType(media), body, size)
	}
	if err != nil {
		return nil, bodyError(ctx, err)
	}
	if claim.Large() {
		// A canceled handler returns while its goroutine keeps working, which would release the
		// memory too early. The handlers have their own time limit.
		ctx = context.WithoutCancel(ctx)
	}
	r = r.WithContext(ctx)
	r.Body = io.NopCloser(bytes.NewReader(body))
	return r, nil
}

// bodyError turns errors other than those of the limits into a bad request.
func bodyError(ctx context.Context, err error) error {
	if errors.As(err, new(*inputsize.Error)) || errors.Is(err, inflight.ErrBusy) || ctx.Err() != nil {
		return err
	}
	return apierrors.NewBadRequest("read the request body: " + err.Error())
}

// measureProtobuf measures an object in Kubernetes' envelope.
func (e *endpoint) measureProtobuf(body []byte) (inputsize.Size, error) {
	var envelope runtime.Unknown
	if data, ok := bytes.CutPrefix(body, []byte("k8s\x00")); !ok || envelope.Unmarshal(data) != nil {
		return inputsize.Size{}, nil //nolint:nilerr // the handler fails in the same way
	}
	return inputsize.Protobuf(envelope.Raw, reflect.TypeOf(e.res.New()).Elem())
}

// reserve waits for the memory to decode a body and the object that it changes.
func (e *endpoint) reserve(ctx context.Context, info *request.RequestInfo, media types.PatchType, body []byte, size inputsize.Size) error {
	claim := inflight.From(ctx)
	live := e.liveSize(info)
	memory := size.Memory()
	stored := live.Memory()
	if media == types.JSONPatchType || media == types.MergePatchType {
		memory = size.PatchMemory()
		stored = live.PatchMemory()
	}
	if err := inputsize.CheckMemory(memory); err != nil {
		return err
	}
	if c := e.res.Custom; c != nil && info.Verb != "delete" && info.Verb != "deletecollection" { // a deletion compiles no schema
		memory += c.DefaultsMemory(size.Mappings + live.Mappings)
	}
	if err := claim.Wait(ctx, memory+stored); err != nil || media != types.JSONPatchType {
		return err
	}
	more, err := inputsize.JSONPatch(body)
	if err != nil {
		return err
	}
	return claim.Wait(ctx, more)
}

// liveSize measures the stored object that a request names. It is zero if there is none.
func (e *endpoint) liveSize(info *request.RequestInfo) inputsize.Size {
	if e.parent.Stored == nil || info.Name == "" {
		return inputsize.Size{}
	}
	key := state.Key{Name: info.Name}
	if e.parent.Namespaced {
		key.Namespace = info.Namespace
	}
	for i := range e.parent.Stored.Sources {
		key.Kind = e.parent.Stored.Sources[i].Kind
		if row, ok := e.server.cfg.Backend.Cfg.Consensus.Store().Get(key); ok {
			return inputsize.JSON(row.Body)
		}
	}
	return inputsize.Size{}
}
