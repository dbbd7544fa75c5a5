// Package fulltest writes full backups, as releases up to 0.7.0 did, for the tests of their readers. It
// shares no code with those readers.
package fulltest

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"time"

	"filippo.io/age"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A Backup describes a full backup.
type Backup struct {
	ID                  string // if empty, it is derived from Time
	Time                time.Time
	Namespace, Schedule string
	Recipient           string // the public half of the backup key
	EncryptedKey        []byte
	// Export has the images and volumes as chunks.
	Export []*skeinv1.ExportClusterResponse
}

type object = map[string]any

// A Store is a destination of backups.
type Store interface {
	Put(ctx context.Context, name string, r io.Reader, sizeHint int64) error
}

// Write writes the backup, and returns its ID.
func (b Backup) Write(ctx context.Context, store Store) (string, error) {
	if b.ID == "" {
		b.ID = b.Time.UTC().Format("2006-01-02T150405Z") + "-f011ed"
	}
	recipient, err := age.ParseX25519Recipient(b.Recipient)
	if err != nil {
		return "", err
	}

	w := &writer{recipient: recipient, counts: map[string]int{}, claims: []string{}}
	w.put = func(name string, data []byte) error {
		return store.Put(ctx, b.ID+"/"+name, bytes.NewReader(data), int64(len(data)))
	}
	w.add("key.txt.age", b.EncryptedKey)
	for _, m := range b.Export {
		w.receive(m)
	}

	cluster := w.start.GetClusterId()
	ancestors := w.start.GetRestoredFrom()
	w.addEncrypted("contents.json.age", w.marshal(object{
		"id": b.ID, "namespace": b.Namespace, "parts": w.parts, "cluster": cluster, "restoredFrom": ancestors,
	}))

	slices.Sort(w.claims)
	slices.Sort(w.unfrozen)
	w.add("backup.json", w.marshal(object{
		"format": 1, "id": b.ID, "time": b.Time.UTC(), "cluster": cluster, "namespace": b.Namespace, "schedule": b.Schedule,
		"files": w.files, "claims": w.claims, "unfrozen": w.unfrozen, "restoredFrom": ancestors,
	}))
	return b.ID, w.err
}

type writer struct {
	put       func(name string, data []byte) error
	recipient age.Recipient
	err       error // the first error

	start *skeinv1.ExportStart
	part  *skeinv1.ExportPart
	data  []byte // of part

	counts           map[string]int // of the parts, by kind
	parts, files     []object
	claims, unfrozen []string // hashed
}

func (w *writer) receive(m *skeinv1.ExportClusterResponse) {
	switch {
	case m.GetStart() != nil:
		w.start = m.GetStart()
	case m.GetPart() != nil:
		w.part = m.GetPart()
		w.data = nil
	case m.GetPartEnd() != nil:
		w.endPart(m.GetPartEnd())
	default:
		w.data = append(w.data, m.GetChunk()...)
	}
}

func (w *writer) endPart(end *skeinv1.ExportPartEnd) {
	kind := "objects"
	name := "objects.json.age"
	if w.part.GetKind() == skeinv1.ExportPartKind_EXPORT_PART_KIND_IMAGE {
		kind = "image"
		name = fmt.Sprintf("image-%d.tar.age", w.counts[kind]+1)
	}
	if w.part.GetKind() == skeinv1.ExportPartKind_EXPORT_PART_KIND_VOLUMES {
		kind = "volumes"
		name = fmt.Sprintf("volumes-%d.tar.zst.age", w.counts[kind]+1)
	}
	w.counts[kind]++

	w.addEncrypted(name, w.data)
	w.parts = append(w.parts, object{
		"file": name, "kind": kind, "image": w.part.GetImage(), "sha256": checksum(w.data),
		"namespace": end.GetNamespace(), "claims": end.GetClaims(), "unfrozen": end.GetUnfrozen(),
	})

	for _, claim := range end.GetClaims() {
		hash := w.hash(end.GetNamespace()) + "/" + w.hash(end.GetNamespace()+"/"+claim)
		w.claims = append(w.claims, hash)
		if end.GetUnfrozen() {
			w.unfrozen = append(w.unfrozen, hash)
		}
	}
}

func (w *writer) hash(name string) string {
	return checksum([]byte(w.start.GetClusterId() + "\x00" + name))[:16]
}

func checksum(data []byte) string {
	sum := sha256.Sum256(data)
	return hex.EncodeToString(sum[:])
}

func (w *writer) fail(err error) {
	if w.err == nil {
		w.err = err
	}
}

func (w *writer) marshal(v object) []byte {
	data, err := json.MarshalIndent(v, "", "  ")
	w.fail(err)
	return data
}

func (w *writer) addEncrypted(name string, data []byte) {
	encrypted, err := age.EncryptReader(bytes.NewReader(data), w.recipient)
	if err == nil {
		data, err = io.ReadAll(encrypted)
	}
	w.fail(err)
	w.add(name, data)
}

func (w *writer) add(name string, data []byte) {
	w.fail(w.put(name, data))
	w.files = append(w.files, object{"name": name, "size": len(data), "sha256": checksum(data)})
}
