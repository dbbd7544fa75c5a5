package apitest

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"connectrpc.com/connect/v2"

	"github.com/skein-dev/skein/agent/api/backend"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/internal/project/autoupdate"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// Images is a fake image store.
type Images struct {
	Held      []*skeinv1.HeldImage
	Removals  []*skeinv1.GiveUpImagesRequest
	FailPulls bool
	Registry  map[string]string    // digests by reference, for Inspect
	Policies  []skeinv1.PullPolicy // passed to Inspect
	Copied    []string             // references passed to Copy
	CopyErr   error                // returned by Copy

	InspectErr error // returned by Inspect
}

func (s *Images) List(context.Context) ([]*skeinv1.HeldImage, error) { return s.Held, nil }

func (s *Images) BeginPush(_ context.Context, entries []*skeinv1.PushEntry) (backend.Push, error) {
	if len(entries) == 0 {
		return nil, errors.New("nothing in it")
	}
	return &push{images: s, entries: entries, received: map[int]string{}}, nil
}

func (s *Images) NodesWithBlob(digest string) []string {
	if digest == "sha256:elsewhere" {
		return []string{"n2"}
	}
	return nil
}

func (s *Images) ReadFrom(context.Context, string, string) (io.ReadCloser, error) {
	return io.NopCloser(strings.NewReader("from n2")), nil
}

// Inspect looks a reference up in Registry.
func (s *Images) Inspect(_ context.Context, ref string, policy skeinv1.PullPolicy) (*skeinv1.InspectImageResponse, error) {
	s.Policies = append(s.Policies, policy)
	if s.InspectErr != nil {
		return nil, s.InspectErr
	}
	digest, ok := s.Registry[ref]
	if !ok {
		return nil, connect.NewError(connect.CodeNotFound, "no such image")
	}
	return &skeinv1.InspectImageResponse{Digest: digest, Resolved: policy == skeinv1.PullPolicy_PULL_POLICY_ALWAYS}, nil
}

func (s *Images) NotifyChanged() {}

func (s *Images) Copy(_ context.Context, img object.ImageSpec, _ []string) error {
	s.Copied = append(s.Copied, img.Reference)
	return s.CopyErr
}

// push is an upload for which every entry except "sha256:here" must be sent.
type push struct {
	images   *Images
	entries  []*skeinv1.PushEntry
	received map[int]string
}

func (p *push) Missing() []int {
	var out []int
	for i, e := range p.entries {
		if e.GetDigest() != "sha256:here" {
			out = append(out, i)
		}
	}
	return out
}

func (p *push) Receive(i int, r io.Reader) error {
	data, err := io.ReadAll(io.LimitReader(r, p.entries[i].GetSize()))
	if err == nil && int64(len(data)) < p.entries[i].GetSize() {
		err = io.ErrUnexpectedEOF
	}
	p.received[i] = string(data)
	return err
}

func (p *push) Finish(ref string) ([]object.ImageSpec, error) {
	return []object.ImageSpec{{Reference: ref, Digest: p.entries[0].GetDigest(), MediaType: fmt.Sprint(p.received)}}, nil
}

func (p *push) Close() {}

func (s *Images) Familiar(ref string) (string, error) {
	if !strings.Contains(ref, ":") {
		ref += ":latest"
	}
	return strings.TrimPrefix(ref, "docker.io/library/"), nil
}

func (s *Images) PullLocal(_ context.Context, ref string, emit func(*skeinv1.ImagePull) error) error {
	if s.FailPulls {
		return errors.New("no such image")
	}
	return errors.Join(emit(&skeinv1.ImagePull{Node: "n1", Image: ref}), emit(&skeinv1.ImagePull{Node: "n1", Image: ref, Done: true}))
}

func (s *Images) Remove(_ context.Context, req *skeinv1.GiveUpImagesRequest) ([]*skeinv1.ImageEntry, error) {
	s.Removals = append(s.Removals, req)
	var out []*skeinv1.ImageEntry
	s.Held = slices.DeleteFunc(slices.Clone(s.Held), func(h *skeinv1.HeldImage) bool {
		refs := h.GetImage().GetReferences()
		remove := slices.ContainsFunc(refs, func(r string) bool { return slices.Contains(req.GetReferences(), r) }) ||
			len(req.GetReferences()) == 0 && !slices.ContainsFunc(refs, func(r string) bool { return slices.Contains(req.GetKeep(), r) })
		if remove {
			out = append(out, h.GetImage())
		}
		return remove && !req.GetDryRun()
	})
	return out, nil
}

// Variants treats every digest as a plain manifest.
func (*Images) Variants(_ context.Context, _ autoupdate.Query, digest string) (autoupdate.Variants, error) {
	return autoupdate.Variants{"amd64": {Manifest: digest}}, nil
}
