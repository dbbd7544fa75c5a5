package image

import (
	"context"
	"fmt"
	"io"
	"path"

	"github.com/opencontainers/go-digest"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
)

// Entry describes one file of an archive in a format that Import accepts. The file's contents are
// uploaded later, unless the store already has them.
type Entry struct {
	Name     string
	Size     int64
	Digest   string // digest of the contents; empty for a link
	Link     string // link target, as in the tar header
	Symbolic bool
	Data     []byte // contents of index.json or manifest.json
}

// Push receives an archive file by file, skipping blobs that are already stored. It is not safe for
// concurrent use, and it must be closed.
type Push struct {
	store   *Store
	ctx     context.Context // carries the lease that protects the blobs
	release func()
	archive *tarball
	entries []Entry
	missing map[int]digest.Digest
}

// BeginPush starts a push from the list of an archive's files. It returns an *InvalidError if the
// list is rejected.
func (s *Store) BeginPush(ctx context.Context, entries []Entry) (_ *Push, err error) {
	if len(entries) > s.opt.Limits.Entries {
		return nil, invalid("archive has more than %d entries", s.opt.Limits.Entries)
	}
	ctx, release, err := s.lease(s.context(ctx))
	if err != nil {
		return nil, err
	}
	p := &Push{
		store: s, ctx: ctx, release: release, entries: entries, missing: map[int]digest.Digest{},
		archive: &tarball{blobs: map[string]ocispec.Descriptor{}, links: map[string]string{}},
	}
	defer func() {
		if err != nil {
			p.Close()
		}
	}()
	var sum int64
	for i, e := range entries {
		sum += e.Size
		if e.Size < 0 || sum > s.opt.Limits.ImageBytes {
			return nil, invalid("archive is larger than %d bytes", s.opt.Limits.ImageBytes)
		}
		if err := p.entry(i, e); err != nil {
			return nil, fmt.Errorf("%.200q: %w", e.Name, err)
		}
	}
	return p, nil
}

func (p *Push) entry(i int, e Entry) error {
	name := path.Clean(e.Name)
	if len(e.Name)+len(e.Link) > p.store.opt.Limits.PathBytes {
		return invalid("name is longer than %d bytes", p.store.opt.Limits.PathBytes)
	}
	if e.Link != "" {
		target := e.Link
		if e.Symbolic {
			target = path.Join(path.Dir(name), target)
		}
		p.archive.links[name] = path.Clean(target)
		return nil
	}
	switch name {
	case ocispec.ImageIndexFile, "manifest.json":
		if int64(len(e.Data)) > p.store.opt.Limits.JSONBytes {
			return invalid("file has %d bytes; the limit is %d", len(e.Data), p.store.opt.Limits.JSONBytes)
		}
		if name == "manifest.json" {
			p.archive.manifests = e.Data
		} else {
			p.archive.index = e.Data
		}
		return nil
	}
	want, isLayoutBlob := blobDigest(name)
	if !isLayoutBlob && !legacyBlob(name) {
		return nil
	}
	d, err := parseDigest(e.Digest)
	if err != nil {
		return err
	}
	if isLayoutBlob && d != want {
		return invalid("digest %s does not match the file name", d)
	}
	p.archive.blobs[name] = ocispec.Descriptor{Digest: d, Size: e.Size}
	exists, err := p.store.holdBlob(p.ctx, d)
	if err == nil && !exists {
		p.missing[i] = d
	}
	return err
}

// Missing returns the indexes of the files that must be uploaded, one per digest.
func (p *Push) Missing() []int {
	seen := map[digest.Digest]bool{}
	var out []int
	for i := range p.entries {
		if d, ok := p.missing[i]; ok && !seen[d] {
			seen[d] = true
			out = append(out, i)
		}
	}
	return out
}

// Receive stores file i and verifies its digest.
func (p *Push) Receive(i int, r io.Reader) error {
	d, ok := p.missing[i]
	if !ok {
		return invalid("file %d was not requested", i)
	}
	if _, err := p.store.write(p.ctx, r, p.entries[i].Size, d); err != nil {
		return fmt.Errorf("%.200q: %w", p.entries[i].Name, asInvalid(err))
	}
	return nil
}

// Finish tags the images of the archive. It must be called after all files have been received. If
// ref is not empty, Finish tags a single image as ref: the image that has that name in the archive,
// or else the archive's only image.
func (p *Push) Finish(ref string) ([]Imported, error) { return p.FinishAs(ref, ref) }

// FinishAs is like Finish, but gives the image that ref selects the name tag.
func (p *Push) FinishAs(ref, tag string) ([]Imported, error) {
	named, err := p.store.interpret(p.ctx, p.archive)
	if err != nil {
		return nil, err
	}
	if ref != "" {
		if named, err = selectImage(named, ref); err != nil {
			return nil, err
		}
		if named[0].name, err = tagged(tag); err != nil {
			return nil, err
		}
	}
	return p.store.tagImages(p.ctx, named)
}

// selectImage returns the image that ref selects, tagged as ref.
func selectImage(named []namedImage, ref string) ([]namedImage, error) {
	name, err := tagged(ref)
	if err != nil {
		return nil, err
	}
	roots := map[digest.Digest]bool{}
	for _, n := range named {
		if n.name == name {
			return []namedImage{n}, nil
		}
		roots[n.root] = true
	}
	if len(roots) > 1 {
		return nil, invalid("none of the %d images in the archive is named %s", len(roots), familiar(name))
	}
	return []namedImage{{name: name, root: named[0].root}}, nil
}

// Close ends the push, so that uploaded blobs that belong to no image can be garbage collected.
func (p *Push) Close() { p.release() }
