//go:build lab

package labtest

import (
	"bytes"
	"flag"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

var (
	damageKinds = flag.String("damage-kinds", "", "damage only the kinds of files whose names match this `pattern`")
	damageWays  = flag.String("damage-ways", "", "damage files only in the ways that match this `pattern`: zero, flip, truncate, delete")
)

func TestFileDamageOnOneNode(t *testing.T) { sweepFiles(t, 1) }

func TestFileDamageOnThreeNodes(t *testing.T) { sweepFiles(t, 3) }

// sweepFiles damages each kind of file in each way. Every case starts from the same saved disks. The
// kinds of one batch do not depend on each other, so they share a power cycle.
func sweepFiles(t *testing.T, nodes int) {
	s := startSweptShop(t, nodes)
	s.expectKnownKinds()
	s.saveDisks()

	selectsKind := regexp.MustCompile(*damageKinds)
	selectsWay := regexp.MustCompile(*damageWays)
	for _, batch := range fileKinds {
		kinds := slices.DeleteFunc(slices.Clone(batch.kinds), func(k fileKind) bool {
			return k.resultOn(nodes) == nil || !selectsKind.MatchString(k.name)
		})
		for _, way := range damageWayNames {
			if len(kinds) > 0 && selectsWay.MatchString(way) {
				t.Run(batch.name+"/"+way, func(t *testing.T) { s.in(t).sweep(batch, kinds, way) })
			}
		}
	}

	if selectsKind.MatchString("whole identity") {
		t.Run("whole-identity", func(t *testing.T) { s.in(t).loseIdentity() })
	}
}

// loseIdentity deletes the identity of n1 with its duplicates. Even --init must not start a new cluster.
func (s *sweptShop) loseIdentity() {
	s.restoreDisks()
	s.check(os.RemoveAll(filepath.Join(s.dataDir("n1"), "identity")))
	before := s.listFiles("n1")

	got := s.do(s.command("skeind", "run", "--init", "--check", "--data-dir", s.dataDir("n1"), "--advertise", labAddresses[0]))
	contains(s.lab, "the error", got.err, "identity in "+s.dataDir("n1"), "is missing", "restore the identity directory")
	if got.code != 2 || !slices.Equal(before, s.listFiles("n1")) {
		s.Errorf("got exit code %d, want 2 and no change of the files", got.code)
	}

	s.copyDir(filepath.Join(s.saved, "n1", "identity"), s.dataDir("n1"))
	s.powerOn()
	s.awaitIntact()
}

// sweep runs one case for each of kinds.
func (s *sweptShop) sweep(batch damageBatch, kinds []fileKind, way string) {
	s.way = way
	s.restoreDisks()
	if batch.whileRunning {
		s.powerOn()
		s.awaitIntact()
		s.lab.lab("stop", "n1")
	}

	damaged := map[string][]damagedFile{}
	for _, k := range kinds {
		damaged[k.name] = s.damageKind(k, way)
		if prepare := k.resultOn(len(s.nodeNames)).prepare; prepare != nil {
			prepare(s, damaged[k.name])
		}
	}

	if batch.whileRunning {
		s.lab.lab("start", "n1")
	} else {
		s.powerOn()
	}

	for _, k := range kinds {
		if remedy := k.resultOn(len(s.nodeNames)).remedy; remedy != nil {
			remedy(s)
		}
	}
	s.awaitIntact()

	for _, k := range kinds {
		result := k.resultOn(len(s.nodeNames))
		if result == unnoticed {
			s.expectInGuarantees(k)
		}
		if result.verify != nil {
			s.await(2*mirrorTimeout, k.name+" to be "+result.name, func() string { return result.verify(s, damaged[k.name]) })
		}
		s.Logf("%s (%d on %s): %s", k.name, len(damaged[k.name]), damaged[k.name][0].node, result.name)
	}
	s.expectNoRestartLoop()
	s.expectKnownKinds()
}

// expectInGuarantees checks that the manual admits that damage to a kind stays unnoticed.
func (s *sweptShop) expectInGuarantees(k fileKind) {
	s.Helper()
	page, err := os.ReadFile(guideRepo + "/docs/reference/guarantees.md")
	s.check(err)

	_, section, _ := strings.Cut(string(page), "### Damage to files that stays unnoticed")
	section, _, _ = strings.Cut(section, "\n#")
	if k.listedAs == "" || !strings.Contains(section, "`"+k.listedAs+"`") {
		s.Errorf("the guarantees do not list the kind %q as %q", k.name, k.listedAs)
	}
}

// expectNoRestartLoop allows one exit, with which an agent may replace its Raft log, and one for a remedy.
func (s *sweptShop) expectNoRestartLoop() {
	s.Helper()
	for _, node := range s.nodeNames {
		log := s.agentLog(node)
		if exits := strings.Count(log, "the agent exited"); exits > 2 || strings.Contains(log, "panic: ") {
			s.Errorf("the agent of %s exited %d times, or panicked:\n%s", node, exits, log)
		}
	}
}

// listFiles returns the regular files on a node's disk, relative to its data directory.
func (s *sweptShop) listFiles(node string) (names []string) {
	s.Helper()
	err := fs.WalkDir(os.DirFS(s.dataDir(node)), ".", func(name string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return nil //nolint:nilerr // it was deleted meanwhile
		case slices.Contains(memoryDirs, name):
			return fs.SkipDir
		case entry.Type().IsRegular():
			names = append(names, name)
		}
		return nil
	})
	s.check(err)
	return names
}

// expectKnownKinds fails the test if a data directory has a file that the table does not describe.
func (s *sweptShop) expectKnownKinds() {
	s.Helper()
	known := slices.Clone(unsweptKinds)
	for _, batch := range fileKinds {
		known = append(known, batch.kinds...)
	}

	for _, node := range s.nodeNames {
		for _, name := range s.listFiles(node) {
			if !slices.ContainsFunc(known, func(k fileKind) bool { return k.matches(name) }) {
				s.Errorf("%s on %s is of no known kind: add it to fileKinds", name, node)
			}
		}
	}
}

// filesOf returns the files of a kind on the first node that has any.
func (s *sweptShop) filesOf(k fileKind) (node string, paths []string) {
	for _, node := range s.nodeNames {
		if k.onOtherNode && node == "n1" {
			continue
		}
		for _, name := range s.listFiles(node) {
			path := filepath.Join(s.dataDir(node), name)
			if k.matches(name) && (k.only == nil || k.only(s, path)) && hasContent(path) {
				paths = append(paths, path)
			}
		}
		if len(paths) > 0 {
			return node, paths
		}
	}
	return "", nil
}

func hasContent(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.Size() > 0
}

// A damagedFile is a file with its first bytes before and after the damage.
type damagedFile struct {
	node, path    string
	before, after []byte
}

func (s *sweptShop) damageKind(k fileKind, way string) (files []damagedFile) {
	s.Helper()
	node, paths := s.filesOf(k)
	if len(paths) == 0 {
		s.Fatalf("no node has a file of the kind %q", k.name)
	}

	for _, path := range paths {
		f := damagedFile{node: node, path: path, before: readStart(path)}
		s.check(damageFile(path, way, k.at))
		f.after = readStart(path)
		files = append(files, f)
	}
	return files
}

// readStart returns up to 4 MiB of a file, or nil if it does not exist.
func readStart(path string) []byte {
	file, err := os.Open(path)
	if err != nil {
		return nil
	}
	defer file.Close()

	data := make([]byte, 4<<20)
	n, _ := file.ReadAt(data, 0)
	return bytes.Clone(data[:n])
}

var damageWayNames = []string{"zero", "flip", "truncate", "delete"}

const diskBlock = 4096

// damageFile damages the places that hold the text at, or else the middle of the file's content. Like a
// failing disk, it leaves the modification time unchanged.
func damageFile(path, way, at string) error {
	if way == "delete" {
		return os.Remove(path)
	}

	file, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	defer file.Close()

	info, err := file.Stat()
	if err != nil {
		return err
	}
	offsets := damageOffsets(file, at)
	if len(offsets) == 0 && at != "" {
		return fmt.Errorf("%s does not contain %q", path, at)
	}
	if len(offsets) == 0 {
		offsets = []int64{info.Size() / 2}
	}

	for _, off := range offsets {
		switch way {
		case "zero":
			start := off / diskBlock * diskBlock
			_, err = file.WriteAt(make([]byte, min(diskBlock, info.Size()-start)), start)
		case "flip":
			err = flipBit(file, off)
		case "truncate":
			err = file.Truncate(offsets[0])
		}
		if err != nil {
			return err
		}
	}
	return os.Chtimes(path, info.ModTime(), info.ModTime())
}

// flipBit flips the lowest bit, which keeps most digits and letters valid.
func flipBit(file *os.File, off int64) error {
	var b [1]byte
	if _, err := file.ReadAt(b[:], off); err != nil {
		return err
	}
	b[0] ^= 1
	_, err := file.WriteAt(b[:], off)
	return err
}

// damageOffsets returns the last byte of each occurrence of text. Without a text, it returns the median
// of the bytes that are not padding.
func damageOffsets(file *os.File, text string) (offsets []int64) {
	chunk := make([]byte, 1<<20)
	for start := int64(0); ; start += int64(len(chunk)) {
		next, err := file.Seek(start, unix.SEEK_DATA)
		if err != nil {
			break
		}
		start = next
		n, _ := file.ReadAt(chunk, start)

		for i, b := range chunk[:n] {
			isContent := text == "" && !strings.ContainsRune("\x00 \t\n", rune(b))
			endsText := text != "" && bytes.HasSuffix(chunk[:i+1], []byte(text))
			if isContent || endsText {
				offsets = append(offsets, start+int64(i))
			}
		}
	}

	if text == "" && len(offsets) > 0 {
		return []int64{offsets[len(offsets)/2]}
	}
	return offsets
}
