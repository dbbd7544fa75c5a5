package dupfile

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

const content = `{"epoch":17}`

// memory is a Dir in which the reads and writes of some files fail.
type memory struct {
	files               map[string][]byte
	readErrs, writeErrs map[string]error
}

func (m *memory) ReadFile(name string) ([]byte, error) {
	data, ok := m.files[name]
	if !ok {
		return nil, fs.ErrNotExist
	}
	return bytes.Clone(data), m.readErrs[name]
}

func (m *memory) WriteFile(name string, data []byte) error {
	if err := m.writeErrs[name]; err != nil {
		return err
	}
	m.files[name] = bytes.Clone(data)
	delete(m.readErrs, name)
	return nil
}

func (m *memory) Remove(name string) error {
	delete(m.files, name)
	return nil
}

// written returns the file "f" with the constant content.
func written(t *testing.T) (File, *memory) {
	t.Helper()
	dir := &memory{files: map[string][]byte{}, readErrs: map[string]error{}, writeErrs: map[string]error{}}
	f := File{Dir: dir, Name: "f", Valid: json.Valid}
	if err := f.Write([]byte(content)); err != nil {
		t.Fatal(err)
	}
	return f, dir
}

func expect(t *testing.T, f File, when, want string) {
	t.Helper()
	got, err := f.Read()
	if err != nil || string(bytes.TrimSpace(got)) != want {
		t.Fatalf("%s: Read returned %q, %v; want %q", when, got, err, want)
	}
}

// repair calls Repair, and returns its log.
func repair(f File) string {
	var log strings.Builder
	f.Repair(slog.New(slog.NewTextHandler(&log, nil)))
	return log.String()
}

func TestAnyDamageOfOneFileIsRepaired(t *testing.T) {
	t.Parallel()
	size := len(content) + ChecksumSize
	damages := map[string]func(dir *memory, name string){
		"deleted":    func(dir *memory, name string) { delete(dir.files, name) },
		"zeroed":     func(dir *memory, name string) { clear(dir.files[name]) },
		"unreadable": func(dir *memory, name string) { dir.readErrs[name] = unix.EIO },
	}
	for n := range size {
		damages[fmt.Sprintf("truncated to %d", n)] = func(dir *memory, name string) { dir.files[name] = dir.files[name][:n] }
	}
	for bit := range 8 * size {
		damages[fmt.Sprintf("bit %d flipped", bit)] = func(dir *memory, name string) { dir.files[name][bit/8] ^= 1 << (bit % 8) }
	}

	for how, damage := range damages {
		for first, second := range map[string]string{"f": "f.dup", "f.dup": "f"} {
			f, dir := written(t)
			damage(dir, first)
			expect(t, f, first+" "+how, content)

			repair(f)
			delete(dir.files, second)
			expect(t, f, first+" "+how+" and repaired", content)
		}
	}
}

func TestRepairLogsDamage(t *testing.T) {
	t.Parallel()
	f, dir := written(t)
	clear(dir.files["f"])
	if log := repair(f); !strings.Contains(log, `msg="repaired a damaged file from its duplicate" file=f`) {
		t.Errorf("Repair logged %q", log)
	}

	dir.writeErrs["f"] = errors.New("an intact file is rewritten")
	if log := repair(f); log != "" {
		t.Errorf("the second Repair logged %q", log)
	}
}

func TestFileOfEarlierReleaseReplacesDuplicate(t *testing.T) {
	t.Parallel()
	f, dir := written(t)
	var decoded struct{ Epoch int }
	if err := json.Unmarshal(dir.files["f"], &decoded); err != nil || decoded.Epoch != 17 {
		t.Errorf("an earlier release reads %+v, %v", decoded, err)
	}

	const newer = `{"epoch":18}`
	dir.files["f"] = []byte(newer)
	expect(t, f, "after a rollback", newer)

	if log := repair(f); log != "" {
		t.Errorf("Repair logged %q", log)
	}
	dir.files["f"][len(newer)-2] = '9'
	expect(t, f, "after later damage", newer)
}

func TestBareFileHasOnlyItsContent(t *testing.T) {
	t.Parallel()
	f, dir := written(t)
	f.Bare = true
	clear(dir.files["f"])

	repair(f)
	if got := string(dir.files["f"]); got != content {
		t.Errorf("the repaired file holds %q, want %q", got, content)
	}
}

func TestErrors(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		change func(*memory)
		want   error
	}{
		"neither exists":     {func(m *memory) { clear(m.files) }, fs.ErrNotExist},
		"both are damaged":   {func(m *memory) { m.files = map[string][]byte{"f": {0}, "f.dup": {0}} }, ErrDamaged},
		"only a damaged one": {func(m *memory) { m.files = map[string][]byte{"f.dup": {0}} }, ErrDamaged},
		"no descriptor":      {func(m *memory) { m.readErrs["f"] = unix.EMFILE }, unix.EMFILE},
	} {
		f, dir := written(t)
		tc.change(dir)
		before := maps.Clone(dir.files)

		repair(f)
		if _, err := f.Read(); !errors.Is(err, tc.want) {
			t.Errorf("%s: got %v, want %v", name, err, tc.want)
		}
		if !maps.EqualFunc(before, dir.files, bytes.Equal) {
			t.Errorf("%s: Repair changed the files", name)
		}
	}
}

func TestFullDiskLeavesNoOutdatedDuplicate(t *testing.T) {
	t.Parallel()
	f, dir := written(t)
	dir.writeErrs["f.dup"] = unix.ENOSPC
	if err := f.Write([]byte("18")); err != nil {
		t.Fatal(err)
	}
	expect(t, f, "on a full disk", "18")

	clear(dir.files["f"])
	if got, err := f.Read(); !errors.Is(err, ErrDamaged) {
		t.Errorf("Read returned %q, %v; want ErrDamaged", got, err)
	}
}

func TestAt(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "f")
	f := At(path, json.Valid)
	if err := errors.Join(f.Write([]byte(content)), os.Remove(path)); err != nil {
		t.Fatal(err)
	}

	repair(f)
	if err := os.Remove(path + Suffix); err != nil {
		t.Fatal(err)
	}
	expect(t, f, "after the repair", content)
}

func FuzzVerify(f *testing.F) {
	f.Add([]byte(content))
	f.Add(Append(nil))
	f.Fuzz(func(t *testing.T, data []byte) {
		if got, err := Verify(data); err == nil && !bytes.Equal(Append(got), data) {
			t.Errorf("Verify accepts %q as %q", data, got)
		}
		if got, err := Verify(Append(data)); err != nil || !bytes.Equal(got, data) {
			t.Errorf("%q reads back as %q, %v", data, got, err)
		}
	})
}
