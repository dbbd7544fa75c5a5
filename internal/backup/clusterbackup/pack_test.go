package clusterbackup

import (
	"bytes"
	"strings"
	"testing"

	"filippo.io/age"

	"github.com/skein-dev/skein/internal/backup/blocks"
)

func FuzzParseIndex(f *testing.F) {
	identity, _ := age.GenerateX25519Identity()
	encoder, _ := blocks.NewEncoder(nil)
	b := packBuilder{encoder: encoder}
	b.add(blocks.ID{1}, make([]byte, frameData))
	b.add(blocks.ID{2}, []byte("block"))
	index, _ := b.finish(new(bytes.Buffer), identity.Recipient())
	f.Add(index)
	f.Fuzz(func(t *testing.T, data []byte) {
		_, frames, _ := parseIndex(data)
		var last frame
		for _, f := range frames {
			if f.data != last.dataEnd || f.stored != last.storedEnd || f.dataEnd <= f.data || f.dataEnd-f.data > maxFrameData || f.storedEnd > maxPackSize {
				t.Fatalf("accepted frame %+v after %+v", f, last)
			}
			last = f
		}
	})
}

func FuzzParseLists(f *testing.F) {
	name := strings.Repeat("0a", 16)
	f.Add([]byte(name+" 1000 100\n"), []byte(name+" 0 512\n"+name+" 4096 1\n"))
	f.Add([]byte("../../etc/passwd 1 1\n"), []byte(name+" -1 4294967295"))
	f.Fuzz(func(t *testing.T, list, part []byte) {
		packs, _ := parsePackList(list)
		for _, p := range packs {
			if strings.ContainsAny(p.name, `./\:`) || p.size < 0 || p.size > maxPackSize {
				t.Fatalf("accepted %+v", p)
			}
		}
		extents, _ := parseExtents(bytes.NewReader(part), packs)
		for _, e := range extents {
			if int(e.pack) >= len(packs) || e.offset+e.length <= e.offset {
				t.Fatalf("accepted %+v", e)
			}
		}
	})
}

// checkedSink fails a test if it receives a block of an invalid size.
type checkedSink struct{ *testing.T }

func (checkedSink) Has(blocks.ID) bool { return false }

func (s checkedSink) Put(id blocks.ID, data []byte) error { return s.Append(id, len(data)) }

func (s checkedSink) Append(_ blocks.ID, size int) error {
	if size < 1 || size > blocks.MaxSize {
		s.Errorf("received a block of %d bytes", size)
	}
	return nil
}

func FuzzDeliver(f *testing.F) {
	ref := blocks.Ref{Size: 5}.AppendTo(nil)
	f.Add(ref, []byte("block"), ref)
	f.Fuzz(func(t *testing.T, put, data, appended []byte) {
		blocks.Batch{Put: put, Data: data, Append: appended}.Deliver(checkedSink{t})
	})
}
