package blockdev

import (
	"context"
	"errors"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

const (
	// maxOwnerBlocks limits one search, which compares each of them with every block in use.
	maxOwnerBlocks = 4096
	// journalInode is the same in every ext4 file system.
	journalInode = "8"
)

// IsCorruption reports whether err is one with which ext4 refuses damaged metadata.
func IsCorruption(err error) bool {
	return errors.Is(err, unix.EBADMSG) || errors.Is(err, unix.EUCLEAN) || errors.Is(err, unix.EIO)
}

// Owners describes what uses some blocks of a file system.
type Owners struct {
	Files []OwnerFile // sorted by path; a file has an entry for each of its names
	// Metadata is true for the blocks of directories, of symbolic links and of the file system itself.
	Metadata bool
	// Journal is true for the blocks of the journal. A snapshot needs it, as does a mount after a crash.
	Journal bool
	// Unused is true for free blocks, and for those of deleted files.
	Unused bool
	// Partial is true if Files may be incomplete.
	Partial bool
}

// An OwnerFile is a regular file.
type OwnerFile struct {
	Path     string // absolute
	UID, GID uint32
	Changed  int64 // the ctime, in Unix seconds
}

// OwnersOf finds the users of the blocks at some offsets of a device, and names at most maxFiles inodes.
// It reads all inodes and directories. The file system may be mounted, but its latest changes are
// then missed.
func OwnersOf(ctx context.Context, device string, offsets []int64, maxFiles int) (Owners, error) {
	s := &ownerSearch{ctx: ctx, device: device, maxFiles: maxFiles, files: map[string]OwnerFile{}}
	s.Partial = len(offsets) > maxOwnerBlocks

	var blocks []string
	for _, off := range offsets[:min(len(offsets), maxOwnerBlocks)] {
		blocks = append(blocks, strconv.FormatInt(off/blockSize, 10))
	}

	inodes, unowned, err := s.findInodes(blocks)
	if err != nil {
		return Owners{}, fmt.Errorf("debugfs icheck: %w", err)
	}
	if err := s.addUnowned(unowned); err != nil {
		return Owners{}, fmt.Errorf("debugfs testb: %w", err)
	}
	for _, inode := range inodes {
		if err := s.addInode(inode); err != nil {
			return Owners{}, fmt.Errorf("debugfs stat: %w", err)
		}
	}
	if err := s.addNames(); err != nil {
		return Owners{}, fmt.Errorf("debugfs ncheck: %w", err)
	}
	return s.Owners, nil
}

// An ownerSearch is one call to OwnersOf.
type ownerSearch struct {
	Owners

	ctx      context.Context
	device   string
	maxFiles int
	files    map[string]OwnerFile // without their paths, by inode
}

var errDebugOutput = errors.New("unexpected output")

// findInodes returns the distinct inodes that use the blocks, and the blocks that belong to none.
func (s *ownerSearch) findInodes(blocks []string) (inodes, unowned []string, err error) {
	if len(blocks) == 0 {
		return nil, nil, nil
	}
	output, err := runDebugfs(s.ctx, s.device, "icheck "+strings.Join(blocks, " "))
	if err != nil {
		return nil, nil, err
	}

	rows := tableRows(output)
	if len(rows) != len(blocks) {
		return nil, nil, errDebugOutput
	}
	for _, row := range rows {
		block, inode, _ := strings.Cut(row, "\t")
		if _, err := strconv.ParseUint(inode, 10, 32); err != nil {
			unowned = append(unowned, block)
		} else if !slices.Contains(inodes, inode) {
			inodes = append(inodes, inode)
		}
	}
	return inodes, unowned, nil
}

// tableRows returns the lines that follow the header of a table.
func tableRows(output string) []string {
	return strings.Split(strings.TrimSuffix(output, "\n"), "\n")[1:]
}

// addUnowned classifies the blocks that belong to no inode.
func (s *ownerSearch) addUnowned(blocks []string) error {
	if len(blocks) == 0 {
		return nil
	}

	// The commands come from a script, because testb takes only one block. It rejects block 0, which
	// then counts as used.
	script := "testb " + strings.Join(blocks, "\ntestb ") + "\n"
	output, err := execDebugfs(s.ctx, script, "-n", "-f", "-", s.device)
	if err != nil {
		return err
	}

	free := strings.Count(output, " not in use\n")
	s.Unused = s.Unused || free > 0
	s.Metadata = s.Metadata || free < len(blocks)
	return nil
}

var inodePattern = regexp.MustCompile(`(?s)^Inode: \d+ +Type: (\w+).*?\nUser: +(-?\d+) +Group: +(-?\d+).*?\nLinks: (\d+).*?\n ctime: 0x([0-9a-f]{8})`)

// addInode classifies an inode, and adds it to s.files if it is a regular file.
func (s *ownerSearch) addInode(inode string) error {
	if inode == journalInode {
		s.Journal = true
		return nil
	}
	if len(s.files) == s.maxFiles {
		s.Partial = true
		return nil
	}

	output, err := runDebugfs(s.ctx, s.device, "stat <"+inode+">")
	if err != nil {
		return err
	}
	match := inodePattern.FindStringSubmatch(output)
	if match == nil {
		return errDebugOutput
	}

	switch kind, links := match[1], match[4]; {
	case links == "0":
		s.Unused = true
	case kind != "regular":
		s.Metadata = true
	default:
		changed, _ := strconv.ParseInt(match[5], 16, 64) // inodePattern has matched it
		s.files[inode] = OwnerFile{UID: parseID(match[2]), GID: parseID(match[3]), Changed: changed}
	}
	return nil
}

// parseID parses the digits of a user or group, which debugfs prints as a signed number.
func parseID(text string) uint32 {
	id, _ := strconv.ParseInt(text, 10, 64) // inodePattern has matched it
	return uint32(id)
}

// addNames sets s.Files.
func (s *ownerSearch) addNames() error {
	if len(s.files) == 0 {
		return nil
	}

	command := "ncheck"
	unnamed := map[string]bool{}
	for inode := range s.files {
		command += " " + inode
		unnamed[inode] = true
	}
	output, err := runDebugfs(s.ctx, s.device, command)
	if err != nil {
		return err
	}

	lastWasFile := false
	for _, row := range tableRows(output) {
		inode, name, _ := strings.Cut(row, "\t")
		file, found := s.files[inode]
		if !found { // the rest of a name with a newline
			s.Partial = true
			if lastWasFile {
				s.Files = s.Files[:len(s.Files)-1]
			}
			lastWasFile = false
			continue
		}

		file.Path = path.Clean(name)
		s.Files = append(s.Files, file)
		delete(unnamed, inode)
		lastWasFile = true
	}

	s.Partial = s.Partial || len(output) == maxDebugOutput
	s.Metadata = s.Metadata || len(unnamed) > 0 // such as the inode that reserves room for a resize
	slices.SortFunc(s.Files, func(a, b OwnerFile) int { return strings.Compare(a.Path, b.Path) })
	return nil
}
