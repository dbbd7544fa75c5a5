package extract

import (
	"archive/tar"
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/skein-dev/skein/internal/backup/blocks"
	"github.com/skein-dev/skein/internal/backup/clusterbackup"
	"github.com/skein-dev/skein/internal/backup/extract/extracttest"
	"github.com/skein-dev/skein/internal/backup/grouparchive"
	"github.com/skein-dev/skein/internal/backup/pathindex"
	"github.com/skein-dev/skein/runtime/volume/archive"
)

var oddNames = []string{"a b", "line\nbreak", `back\slash`, "\xff\xfe", "日本語", "-", "...", "a:b", strings.Repeat("n", 255)}

// populate creates one file of each sort in a claim.
func (f *fixture) populate(claim string) {
	at := func(name string) string { return f.path(claim, name) }
	for _, name := range oddNames {
		f.must(write(at("odd/"+name), claim+name))
	}

	// The content of a file must not be mistaken for an entry of the archive.
	var decoy bytes.Buffer
	f.must(tar.NewWriter(&decoy).WriteHeader(&tar.Header{Name: "data/dir/file", Typeflag: tar.TypeReg}))

	f.must(
		write(at("dir/file"), "the file of "+claim),
		write(at("dir/decoy"), decoy.String()),
		write(at("dir/empty"), ""),
		write(at("dir-2/sorts between dir and dir/file"), "x"),
		write(at("dir.txt"), "x"),
		writeAt(at("dir/changes"), 0, randomBytes(100_000)),
		writeAt(at("dir/sparse"), 100_005, []byte("middle")),
		os.Truncate(at("dir/sparse"), 300_000),
		os.Mkdir(at("dir/nothing"), 0o750),
		os.Link(at("dir/file"), at("dir/hard")),
		os.Mkdir(at("links"), 0o755),
		os.Link(at("dir/sparse"), at("links/one")),
		os.Link(at("dir/sparse"), at("links/two")),
		os.Symlink("file", at("dir/soft")),
		os.Symlink("/etc/hostname", at("dir/absolute")),
		os.Symlink("../dir.txt", at("dir/up")),
		os.Chtimes(at("dir/file"), time.Time{}, time.Unix(-1000, 5)),
		os.Chmod(at("dir/file"), 0o400),
	)
}

func TestExtractedFilesEqualTheOriginals(t *testing.T) {
	t.Parallel()
	forEachKind(t, func(f *fixture, kind extracttest.Kind) {
		for _, claim := range f.group.Claims {
			f.populate(claim)
		}
		// This file spans two parts of the group's archive. It is compressible, which saves time.
		f.must(writeAt(f.path("wal", "large"), 0, bytes.Repeat(randomBytes(1001), 5000)))
		f.group.Change = func() {
			for _, claim := range f.group.Claims {
				f.must(writeAt(f.path(claim, "dir/changes"), 40_000, []byte("changed")), write(f.path(claim, "dir/new"), "new"))
			}
		}
		f.backUp(kind)

		paths := []string{"", "dir", "dir/file", "dir/changes", "dir/nothing", "dir/soft", "dir/hard", "links", "links/two", "odd/\xff\xfe"}
		for _, claim := range f.group.Claims {
			for _, path := range paths {
				if diff := cmp.Diff(f.describe(f.path(claim, path)), f.describe(f.mustExtract(claim, path))); diff != "" {
					f.Errorf("%s:%s (-want +got):\n%s", claim, path, diff)
				}
			}
		}

		result, err := f.extract("wal", Request{Path: "dir", To: f.TempDir()})
		f.must(err)
		if want := []string{"dir/absolute", "dir/up"}; !slices.Equal(result.Outside, want) || result.Failed > 0 || len(f.notices) > 0 {
			f.Errorf("Extract() = %+v with the notices %q, want only the outside links %q", result, f.notices, want)
		}

		b, part := f.open()
		v, err := Open(f.Context(), b, part, "wal")
		f.must(err)
		if v.Indexed() != (kind == extracttest.Indexed) {
			f.Errorf("Indexed() = %v", v.Indexed())
		}
	})
}

// A restore of any release reads an indexed archive with this code, which knows no index.
func TestIndexIsInvisibleToOtherReaders(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	f.must(write(f.path("data", "file"), "rows"), write(f.path("wal", "file"), "log"))
	f.backUp(extracttest.Indexed)
	b, part := f.open()
	f.must(b.Verify(f.Context(), part))

	compressed, err := b.ReadAll(f.Context(), part)
	f.must(err)
	group, err := grouparchive.NewReader(bytes.NewReader(compressed))
	f.must(err)
	for _, m := range group.Members() {
		r, err := group.Open(m)
		f.must(err)
		if result, err := archive.Check(f.Context(), r); err != nil || result.Files != 1 {
			t.Errorf("Check() of %s = %+v, %v; want one file", m.Claim, result, err)
		}
	}

	plain, err := b.ReadTar(f.Context(), part)
	f.must(err)
	defer plain.Close()
	cmd := exec.CommandContext(f.Context(), "sh", "-ec", "cat >volumes.tar; tar -xf volumes.tar; sha256sum --quiet -c SHA256SUMS")
	cmd.Dir = t.TempDir()
	cmd.Stdin = plain
	if out, err := cmd.CombinedOutput(); err != nil || len(out) > 0 {
		t.Errorf("extract with standard tools: %v\n%s", err, out)
	}
}

// The CLI or the leader of release 0.4.0 stores the index, but does not record its last block.
func TestIndexWithoutLastBlockIsIgnored(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	f.must(write(f.path("data", "file"), "rows"))
	f.backUp(extracttest.Indexed)
	b, part := f.open()
	part.LastBlock = nil

	v, err := Open(f.Context(), b, part, "data")
	f.must(err)
	to := t.TempDir()
	_, err = v.Extract(f.Context(), Request{Path: "file", To: to})
	if err != nil || v.Indexed() || f.contents(to)["file"] != "rows" {
		t.Errorf("Extract() = %v with Indexed() = %v, and created %v", err, v.Indexed(), f.contents(to))
	}
}

func TestHolesAreNotExpanded(t *testing.T) {
	t.Parallel()
	const size = 16 << 30
	forEachKind(t, func(f *fixture, kind extracttest.Kind) {
		f.must(writeAt(f.path("wal", "disk"), size/2, []byte("middle")), os.Truncate(f.path("wal", "disk"), size))
		f.backUp(kind)

		file, err := os.Open(f.mustExtract("wal", "disk"))
		f.must(err)
		defer file.Close()
		info, err := file.Stat()
		f.must(err)
		got := make([]byte, len("middle"))
		_, err = file.ReadAt(got, size/2)
		if used := info.Sys().(*syscall.Stat_t).Blocks * 512; err != nil || string(got) != "middle" || info.Size() != size || used > 1<<20 {
			f.Errorf("the copy has %q (%v), a size of %d, and uses %d bytes", got, err, info.Size(), used)
		}
	})
}

func TestMissingPathListsItsParent(t *testing.T) {
	t.Parallel()
	forEachKind(t, func(f *fixture, kind extracttest.Kind) {
		var many []string
		for i := range 300 {
			many = append(many, fmt.Sprintf("%03d", i))
			f.must(write(f.path("wal", "many/"+many[i]+"/file"), ""))
		}
		f.must(write(f.path("wal", "dir/a"), ""), write(f.path("wal", "dir/z/deep"), ""), os.Symlink("dir", f.path("wal", "link")))
		f.backUp(kind)

		for _, want := range []NotFoundError{
			{Path: "var/lib/x", IsDir: true, Names: []string{"dir", "link", "many"}},
			{Path: "di", IsDir: true, Names: []string{"dir", "link", "many"}},
			{Path: "dir/b", Parent: "dir", IsDir: true, Names: []string{"a", "z"}},
			{Path: "dir/a/b", Parent: "dir/a"},
			{Path: "link/a", Parent: "link", Link: "dir"},
			{Path: "many/999", Parent: "many", IsDir: true, Names: many[:maxListed], More: true},
		} {
			dir := f.TempDir()
			_, err := f.extract("wal", Request{Path: want.Path, To: filepath.Join(dir, "new") + "/"})
			var got *NotFoundError
			if !errors.As(err, &got) {
				f.Fatalf("extract %s: %v, want a NotFoundError", want.Path, err)
			}
			if diff := cmp.Diff(want, *got); diff != "" {
				f.Errorf("extract %s (-want +got):\n%s", want.Path, diff)
			}
			f.mustBeEmpty(dir)
		}
	})
}

func TestDestination(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	f.must(write(f.path("data", "dir/a"), "saved a"), write(f.path("data", "dir/sub/b"), "saved b"))
	f.backUp(extracttest.Indexed)

	type files = map[string]string
	for name, tt := range map[string]struct {
		path, to string
		replace  bool
		before   files
		after    files // nil if the request is refused
	}{
		"new name":         {path: "dir/a", to: "x", after: files{"x": "saved a"}},
		"into a directory": {path: "dir/a", to: ".", before: files{"y": "mine"}, after: files{"a": "saved a", "y": "mine"}},
		"trailing slash":   {path: "dir/a", to: "x/", after: files{"x/a": "saved a"}},
		"root":             {path: "", to: ".", after: files{"dir/a": "saved a", "dir/sub/b": "saved b"}},
		"existing file":    {path: "dir/a", to: "x", before: files{"x": "mine"}},
		"existing tree":    {path: "dir", to: ".", before: files{"dir/y": "mine"}},
		"root, not empty":  {path: "", to: ".", before: files{"y": "mine"}},
		"dangling link":    {path: "dir/a", to: "x", before: files{"x": "-> y"}},
		"replaced file":    {path: "dir/a", to: "x", replace: true, before: files{"x": "mine"}, after: files{"x": "saved a"}},
		"merged tree": {
			path: "dir", to: ".", replace: true, before: files{"dir/a": "mine", "dir/y": "mine"},
			after: files{"dir/a": "saved a", "dir/sub/b": "saved b", "dir/y": "mine"},
		},
		"links are not followed": {
			path: "dir", to: ".", replace: true, before: files{"dir/a": "-> ../y", "dir/sub": "-> ../z", "y": "mine", "z/b": "mine"},
			after: files{"dir/a": "saved a", "dir/sub/b": "saved b", "y": "mine", "z/b": "mine"},
		},
		"directory in the way": {path: "dir", to: ".", replace: true, before: files{"dir/a": "mine", "dir/sub/b/y": "mine"}},
	} {
		dir := t.TempDir()
		for name, text := range tt.before {
			path := filepath.Join(dir, name)
			f.must(os.MkdirAll(filepath.Dir(path), 0o755))
			if target, isLink := strings.CutPrefix(text, "-> "); isLink {
				f.must(os.Symlink(target, path))
			} else {
				f.must(write(path, text))
			}
		}

		_, err := f.extract("data", Request{Path: tt.path, To: dir + "/" + tt.to, Replace: tt.replace})
		want := tt.after
		if want == nil {
			want = tt.before
			if !errors.As(err, new(*ExistsError)) {
				t.Errorf("%s: got %v, want an ExistsError", name, err)
			}
		} else if err != nil {
			t.Errorf("%s: %v", name, err)
		}
		if diff := cmp.Diff(want, f.contents(dir)); diff != "" {
			t.Errorf("%s (-want +got):\n%s", name, diff)
		}
	}
}

func TestPipeIsSkipped(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	f.must(write(f.path("data", "file"), "rows"), syscall.Mkfifo(f.path("data", "pipe"), 0o600))
	f.backUp(extracttest.Indexed)

	got := f.contents(f.mustExtract("data", ""))
	if len(got) != 1 || len(f.notices) != 1 || !strings.Contains(f.notices[0], `"pipe"`) {
		t.Errorf("extracted %v with the notices %q, want the file and a notice about the pipe", got, f.notices)
	}
}

// largestFiles returns the stored files, the largest first.
func (f *fixture) largestFiles() (paths []string) {
	entries, err := f.store.List(f.Context())
	f.must(err)
	slices.SortFunc(entries, func(a, b clusterbackup.Entry) int { return int(b.Size - a.Size) })
	for _, e := range entries {
		paths = append(paths, filepath.Join(string(f.store.Dir), e.Name))
	}
	return paths
}

func TestDamageChangesNothing(t *testing.T) {
	t.Parallel()
	forEachKind(t, func(f *fixture, kind extracttest.Kind) {
		f.must(write(f.path("wal", "a"), "intact"), writeAt(f.path("wal", "b"), 0, randomBytes(2<<20)))
		f.backUp(kind)
		f.must(writeAt(f.largestFiles()[0], 1<<20, randomBytes(16)))

		to := f.TempDir()
		f.must(write(filepath.Join(to, "a"), "mine"))
		_, err := f.extract("wal", Request{To: to, Replace: true})
		if !errors.As(err, new(*clusterbackup.DamagedError)) {
			f.Errorf("got %v, want a DamagedError", err)
		}
		if diff := cmp.Diff(map[string]string{"a": "mine"}, f.contents(to)); diff != "" {
			f.Errorf("destination (-want +got):\n%s", diff)
		}

		// Only an index can verify a file without the rest.
		_, err = f.extract("wal", Request{Path: "a", To: f.TempDir()})
		if (err == nil) != (kind == extracttest.Indexed) {
			f.Errorf("extract a file that is intact: %v", err)
		}
	})
}

// Each pack is valid on its own, so only the checksums in the index can detect the swap.
func TestSwappedPacksAreDetected(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	f.must(writeAt(f.path("data", "file"), 0, randomBytes(26<<20)))
	f.backUp(extracttest.Indexed)

	packs := slices.DeleteFunc(f.largestFiles()[:3], func(path string) bool { return !strings.HasSuffix(path, ".age") })
	sizes := map[int64]string{}
	swapped := false
	for _, pack := range packs {
		info, err := os.Stat(pack)
		f.must(err)
		if other, ok := sizes[info.Size()]; ok && !swapped {
			f.must(os.Rename(pack, pack+".tmp"), os.Rename(other, pack), os.Rename(pack+".tmp", other))
			swapped = true
		}
		sizes[info.Size()] = pack
	}
	if !swapped {
		t.Fatalf("no two packs have the same size: %v", sizes)
	}

	to := t.TempDir()
	if _, err := f.extract("data", Request{Path: "file", To: to}); !errors.As(err, new(*clusterbackup.DamagedError)) {
		t.Errorf("got %v, want a DamagedError", err)
	}
	f.mustBeEmpty(to)
}

// writeEntry appends the entry of a regular file, a directory or a link, as a node does.
func writeEntry(w blocks.Writer, h *tar.Header, data []byte) error {
	pathindex.BeginEntry(w, strings.TrimSuffix(strings.TrimPrefix(h.Name, dataDir), "/"))
	if err := blocks.Write(w, encodeHeader(h, data)); err != nil {
		return err
	}
	return blocks.Write(w, padded(data))
}

func encodeHeader(h *tar.Header, data []byte) []byte {
	h.Size = int64(len(data))
	h.Mode = 0o755
	var header bytes.Buffer
	if err := tar.NewWriter(&header).WriteHeader(h); err != nil {
		panic(err)
	}
	return header.Bytes()
}

func padded(data []byte) []byte { return append(slices.Clip(data), make([]byte, -len(data)&511)...) }

func endArchive(w blocks.Writer) error {
	pathindex.EndEntries(w)
	return blocks.Write(w, make([]byte, 1024))
}

func TestCraftedArchiveStaysInTheDestination(t *testing.T) {
	t.Parallel()
	outside := t.TempDir()
	for name, headers := range map[string][]*tar.Header{
		"dot dot":        {{Name: "data/../../x", Typeflag: tar.TypeReg}},
		"absolute":       {{Name: "data/" + outside + "/x", Typeflag: tar.TypeReg}},
		"below a link":   {{Name: "data/l", Typeflag: tar.TypeSymlink, Linkname: outside}, {Name: "data/l/x", Typeflag: tar.TypeReg}},
		"through a link": {{Name: "data/l", Typeflag: tar.TypeSymlink, Linkname: outside + "/x"}, {Name: "data/l", Typeflag: tar.TypeReg}},
		"link, then directory": {
			{Name: "data/l", Typeflag: tar.TypeSymlink, Linkname: outside}, {Name: "data/l/", Typeflag: tar.TypeDir}, {Name: "data/l/x", Typeflag: tar.TypeReg},
		},
		"hard link":         {{Name: "data/l", Typeflag: tar.TypeLink, Linkname: "data/../../../x"}},
		"hard link to none": {{Name: "data/l", Typeflag: tar.TypeLink, Linkname: "data/x"}},
	} {
		f := newFixture(t)
		f.group.Claims = []string{"data"}
		var err error
		f.record, err = f.group.BackUpBlocks(f.Context(), f.store, func(w blocks.Writer) error {
			return grouparchive.WriteBlocks(w, f.group.Index(), func(m grouparchive.Member, w blocks.Writer) error {
				about := []byte(`{"claim": "` + m.Claim + `"}`)
				f.must(
					blocks.Write(w, encodeHeader(&tar.Header{Name: "volume.json", Typeflag: tar.TypeReg}, about)),
					blocks.Write(w, padded(about)),
					writeEntry(w, &tar.Header{Name: dataDir, Typeflag: tar.TypeDir}, nil),
				)
				for _, h := range headers {
					f.must(writeEntry(w, h, nil))
				}
				return endArchive(w)
			})
		})
		f.must(err)

		dir := t.TempDir()
		if result, err := f.extract("data", Request{To: filepath.Join(dir, "copy")}); err == nil && result.Failed == 0 {
			t.Errorf("%s: Extract() = %+v, want a failure", name, result)
		}
		f.must(os.RemoveAll(filepath.Join(dir, "copy")))
		f.mustBeEmpty(dir)
		f.mustBeEmpty(outside)
	}
}

func TestFailingStoreIsNotDamage(t *testing.T) {
	t.Parallel()
	forEachKind(t, func(f *fixture, kind extracttest.Kind) {
		f.must(writeAt(f.path("wal", "file"), 0, randomBytes(300_000)))
		f.backUp(kind)
		b, part := f.open()

		// The connection is lost after this many bytes.
		for limit := int64(1); ; limit *= 2 {
			f.store.limit.Store(limit)
			f.store.limited.Store(true)
			to := f.TempDir()
			v, err := Open(f.Context(), b, part, "wal")
			if err == nil {
				_, err = v.Extract(f.Context(), Request{Path: "file", To: to})
			}
			if err == nil && limit > 300_000 {
				return
			}
			if !errors.Is(err, errConnection) || errors.As(err, new(*clusterbackup.DamagedError)) {
				f.Fatalf("after %d bytes: %v, want the store's error", limit, err)
			}
			f.mustBeEmpty(to)
		}
	})
}
