package pathindex

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/skein-dev/skein/internal/backup/blocks"
	"github.com/skein-dev/skein/internal/dev/testtier"
)

var errRejected = errors.New("the block was rejected")

// A memFile is a blocks.Sink and a File.
type memFile struct {
	stored map[blocks.ID][]byte
	refs   []blocks.Ref
	size   int64
}

func (m *memFile) Has(id blocks.ID) bool { return m.stored[id] != nil }

func (m *memFile) Put(id blocks.ID, data []byte) error {
	m.stored[id] = bytes.Clone(data)
	return nil
}

func (m *memFile) Append(id blocks.ID, size int) error {
	m.refs = append(m.refs, blocks.Ref{ID: id, Size: size})
	m.size += int64(size)
	return nil
}

func (m *memFile) ReadRanges(ranges []Range, accept func(blocks.Ref) bool) (io.ReadCloser, error) {
	var data []byte
	for _, r := range ranges {
		var offset int64
		for _, ref := range m.refs {
			if offset >= r.Offset && offset < r.end() {
				if !accept(ref) {
					return nil, errRejected
				}
				data = append(data, m.stored[ref.ID]...)
			}
			offset += int64(ref.Size)
		}
	}
	return io.NopCloser(bytes.NewReader(data)), nil
}

// A splitter puts a block of its own before each block of a volume, as a group's archive may.
type splitter struct {
	blocks.Writer
	file blocks.Writer
}

func (s splitter) Append(id blocks.ID, size int) error {
	return errors.Join(blocks.Write(s.file, []byte("part")), s.Writer.Append(id, size))
}

// build returns a file in which the claims "split" and "whole" have the given paths. The entry of
// each consists of the blocks "<PATH" and ">".
func build(paths []string) (*memFile, error) {
	m := &memFile{stored: map[blocks.ID][]byte{}}
	file := NewWriter(blocks.NewWriter(&blocks.Key{}, m))
	split := file.AddVolume("split", true)
	whole := file.AddVolume("whole", false)

	var errs []error
	for _, w := range []blocks.Writer{split.Marker(splitter{split.Locator(), file}), whole.Marker(whole.Locator())} {
		errs = append(errs, blocks.Write(w, []byte("metadata")))
		for _, path := range paths {
			BeginEntry(w, path)
			errs = append(errs, blocks.Write(w, []byte("<"+path)), blocks.Write(w, []byte(">")))
		}
		EndEntries(w)
		errs = append(errs, blocks.Write(w, []byte("checksums")))
	}
	return m, errors.Join(append(errs, file.Finish())...)
}

func (m *memFile) open(claim string) (*Volume, error) {
	return Open(m, m.size, m.refs[len(m.refs)-1], claim)
}

func readTree(v *Volume, path string) (string, error) {
	entries, err := v.Tree(path)
	if err != nil {
		return "", err
	}
	r, err := v.Read(entries)
	if err != nil {
		return "", err
	}
	data, err := io.ReadAll(r)
	return string(data), err
}

func TestIndexAgreesWithAScan(t *testing.T) {
	t.Parallel()
	// The bytes around "/" decide whether the order is right. The long name ends leaves early.
	names := []string{"a", "a-", "a.b", "a0", "b", "\x01", "\xff", strings.Repeat("n", fullLeaf/4)}
	elements := rapid.SliceOfN(rapid.SampledFrom(names), 0, 3)

	testtier.Check(t, func(t *rapid.T) {
		paths := []string{""}
		for _, path := range rapid.SliceOfN(elements, 0, 30).Draw(t, "paths") {
			for i := range path {
				paths = append(paths, strings.Join(path[:i+1], "/"))
			}
		}
		slices.SortFunc(paths, func(a, b string) int { return slices.Compare(strings.Split(a, "/"), strings.Split(b, "/")) })
		paths = slices.Compact(paths)

		m, err := build(paths)
		if err != nil || m.size%alignment != 0 {
			t.Fatalf("the file has %d bytes: %v", m.size, err)
		}
		claim := rapid.SampledFrom([]string{"split", "whole"}).Draw(t, "claim")
		v, err := m.open(claim)
		if err != nil || v.Framed != (claim == "split") {
			t.Fatalf("Open() = %+v, %v", v, err)
		}

		dir := strings.Join(elements.Draw(t, "dir"), "/")
		var (
			wantTree  string
			wantNames []string
		)
		for _, path := range paths {
			rest, below := strings.CutPrefix(path, strings.TrimPrefix(dir+"/", "/"))
			if below || path == dir {
				wantTree += "<" + path + ">"
			}
			if below && path != dir && !strings.Contains(rest, "/") {
				wantNames = append(wantNames, rest)
			}
		}

		if got, err := v.Names(dir, 3); err != nil || !slices.Equal(got, wantNames[:min(len(wantNames), 3)]) {
			t.Errorf("Names() = %.20q, %v; want the first of %.20q", got, err, wantNames)
		}
		if got, err := v.Find([]string{dir, "missing", dir}); err != nil || (len(got) == 1) != slices.Contains(paths, dir) {
			t.Errorf("Find() returned %d entries, and %v", len(got), err)
		}
		if got, err := readTree(v, dir); err != nil || got != wantTree {
			t.Errorf("the tree has %d bytes (%v), want %d", len(got), err, len(wantTree))
		}
	})
}

func TestUnorderedPathsGetNoIndex(t *testing.T) {
	t.Parallel()
	for _, paths := range [][]string{nil, {"", "b", "a"}, {"", "a", "a"}, {"", "a", "a-b", "a/b"}} {
		m, err := build(paths)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := m.open("whole"); !errors.Is(err, ErrNoIndex) {
			t.Errorf("Open() with the paths %q = %v, want ErrNoIndex", paths, err)
		}
	}
}

func TestEveryBlockIsAuthenticated(t *testing.T) {
	t.Parallel()
	m, err := build([]string{"", "a", "b"})
	if err != nil {
		t.Fatal(err)
	}
	last := m.refs[len(m.refs)-1]

	for i, ref := range m.refs {
		if slices.Contains([]string{"metadata", "checksums", "part"}, string(m.stored[ref.ID])) {
			continue // belongs to no entry
		}
		forged := blocks.ID{1}
		m.stored[forged] = m.stored[ref.ID]
		m.refs[i].ID = forged

		var errs []error
		for _, claim := range []string{"split", "whole"} {
			v, err := Open(m, m.size, last, claim)
			if err == nil {
				_, err = readTree(v, "")
			}
			errs = append(errs, err)
		}
		if !errors.Is(errors.Join(errs...), errRejected) {
			t.Errorf("block %d, %.20q, was accepted with another ID", i, m.stored[forged])
		}
		m.refs[i] = ref
	}
}

// A trustingFile returns any bytes without checking them, so that they reach the parsers.
type trustingFile []byte

func (f trustingFile) ReadRanges(ranges []Range, _ func(blocks.Ref) bool) (io.ReadCloser, error) {
	var data []byte
	for _, r := range ranges {
		data = append(data, f[r.Offset:r.end()]...) // panics if the range is outside the file
	}
	return io.NopCloser(bytes.NewReader(data)), nil
}

func FuzzOpen(f *testing.F) {
	paths := []string{""}
	for i := range 5 {
		paths = append(paths, fmt.Sprint(i), fmt.Sprint(i, "/x"))
	}
	m, err := build(paths)
	if err != nil {
		f.Fatal(err)
	}
	var seed []byte
	for _, ref := range m.refs {
		seed = append(seed, m.stored[ref.ID]...)
	}
	f.Add(seed, uint16(m.refs[len(m.refs)-1].Size), "3")

	f.Fuzz(func(t *testing.T, file []byte, footer uint16, path string) {
		for _, claim := range []string{"split", "whole"} {
			v, err := Open(trustingFile(file), int64(len(file)), blocks.Ref{Size: int(footer)}, claim)
			if err == nil {
				_, errTree := readTree(v, path)
				_, errFind := v.Find([]string{path})
				_, errNames := v.Names(path, 10)
				err = errors.Join(errTree, errFind, errNames)
			}
			if err != nil && !errors.Is(err, ErrInvalid) && !errors.Is(err, ErrNoIndex) {
				t.Errorf("unexpected error: %v", err)
			}
		}
	})
}
