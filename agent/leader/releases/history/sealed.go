package history

import (
	"bytes"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/release"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

var errNoContent = errors.New("the content is not stored")

func contentKey(namespace, name string) state.Key {
	return state.Key{Kind: release.KindContent, Namespace: namespace, Name: name}
}

func contentPurpose(namespace, name string) string {
	return "release\x00" + namespace + "\x00" + name
}

// PutSealed adds the writes of a Content to h, and returns the compressed size of data.
func (c *Catalog) PutSealed(h *Copy, name string, data []byte) (size int, _ error) {
	if c.term.Sealer == nil {
		return 0, store.ErrNoSealer
	}

	compressed, err := compress(data)
	if err != nil {
		return 0, err
	}

	sealed, err := c.term.Sealer.Seal(compressed, contentPurpose(h.Namespace, name))
	if err != nil {
		return 0, fmt.Errorf("encrypt %s: %w", name, err)
	}

	content := c.newContent(h, name, sealed)
	if len(sealed) > maxInline {
		content.Sealed = nil
		for piece := range slices.Chunk(sealed, release.MaxContent) {
			part := c.newContent(h, partPrefix+c.term.UID(), piece)
			content.Parts = append(content.Parts, part.Name)
			h.parts = append(h.parts, part)
		}
	}

	h.contents = slices.DeleteFunc(h.contents, func(other *release.Content) bool { return other.Name == name })
	h.contents = append(h.contents, content)
	return len(compressed), nil
}

const (
	// maxInline is the size up to which a Content needs no parts. A transaction has room for two such
	// Contents and their History.
	maxInline  = 512 << 10
	partPrefix = "part."
)

func (c *Catalog) newContent(h *Copy, name string, sealed []byte) *release.Content {
	meta := metav1.ObjectMeta{Namespace: h.Namespace, Name: name, UID: types.UID(c.term.UID())}
	return &release.Content{ObjectMeta: meta, History: h.Name, Sealed: sealed}
}

func compress(data []byte) ([]byte, error) {
	var buf bytes.Buffer
	w := gzip.NewWriter(&buf)
	if _, err := w.Write(data); err != nil {
		return nil, err
	}

	err := w.Close()
	return buf.Bytes(), err
}

func storedContent(rows object.Getter, namespace, name string) (*release.Content, error) {
	row, ok := rows.Get(contentKey(namespace, name))
	if !ok {
		return nil, errNoContent
	}
	return object.Decode[release.Content](row)
}

// ReadSealed is the inverse of PutSealed.
func (c *Catalog) ReadSealed(namespace, name string) ([]byte, error) {
	return unseal(c.term.Store, c.term.Sealer, namespace, name)
}

func unseal(rows object.Getter, sealer object.Sealer, namespace, name string) ([]byte, error) {
	content, err := storedContent(rows, namespace, name)
	if err != nil {
		return nil, err
	}

	sealed := content.Sealed
	for _, partName := range content.Parts {
		part, err := storedContent(rows, namespace, partName)
		if err != nil {
			return nil, err
		}
		sealed = append(sealed, part.Sealed...)
	}

	if sealer == nil {
		return nil, store.ErrNoSealer
	}
	compressed, err := sealer.Unseal(sealed, contentPurpose(namespace, name))
	if err != nil {
		return nil, fmt.Errorf("decrypt: %w", err)
	}

	r, err := gzip.NewReader(bytes.NewReader(compressed))
	if err != nil {
		return nil, err
	}
	return io.ReadAll(r)
}

// commitParts stores the parts of a History's new Contents, each in its own transaction. A part has no
// effect until its Content names it. Any other write of the History deletes it, but then h conflicts.
func (c *Catalog) commitParts(ctx context.Context, h *Copy) error {
	for _, part := range h.parts {
		op, err := object.Put(part, object.AnyVersion)
		if err != nil {
			return err
		}
		if _, err := c.term.Commit(ctx, []*logv1.Op{op}); err != nil {
			return err
		}
	}
	return nil
}

// contentOps returns the operations that store a History's new Contents and delete the unused ones.
func (c *Catalog) contentOps(h *Copy) (ops []*logv1.Op, _ error) {
	needed := neededContents(h)
	written := map[string]bool{}
	for _, content := range h.contents {
		if !needed[content.Name] {
			continue
		}

		op, err := object.Put(content, object.AnyVersion) // the version of the History guards it
		if err != nil {
			return nil, err
		}
		ops = append(ops, op)
		written[content.Name] = true
		for _, part := range content.Parts {
			needed[part] = true
		}
	}

	rows := c.term.Store.List(release.KindContent, h.Namespace, release.ContentIndex(h.Name))
	for _, row := range rows {
		if needed[row.Key.Name] && !written[row.Key.Name] {
			for _, part := range release.PartsOf(row.Index) {
				needed[part] = true
			}
		}
	}

	for _, row := range rows {
		if !needed[row.Key.Name] {
			ops = append(ops, object.Remove(row, c.term.Now()))
		}
	}
	return ops, nil
}

func neededContents(h *Copy) map[string]bool {
	applies := h.Run.Active() && !h.Run.IsUndo()
	mayRepeat := h.Trial.In(release.TrialStarting, release.TrialRepeating)
	needed := map[string]bool{h.SubmissionName(): applies || mayRepeat}
	for i := range h.Releases {
		if r := &h.Releases[i]; r.ContentSize > 0 {
			needed[h.ContentName(r.Number)] = true
		}
	}
	for u := h.Undo; u != nil; u = u.Replaced {
		needed[h.ContentName(u.To)] = true
	}
	return needed
}
