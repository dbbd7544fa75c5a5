package clusterbackup

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"
)

// A packUse is a line of packs.txt, which lists the packs that a backup needs.
type packUse struct {
	name    string
	size    int64 // of the file
	percent int64 // how much of the pack's data the backup needs
}

// An extent is a range of a decompressed pack. A part's list has one line for each of its extents.
// An extent consists of whole blocks, so the list of data that has not changed stays short.
type extent struct {
	pack           uint32 // an index into the packs of the writer or of the backup
	offset, length uint32
}

// parseLines parses lines that consist of a pack's name and two numbers.
func parseLines(r io.Reader, line func(pack string, a, b int64) error) error {
	lines := bufio.NewScanner(r)
	for lines.Scan() {
		pack, numbers, _ := strings.Cut(lines.Text(), " ")
		first, second, _ := strings.Cut(numbers, " ")
		a, errA := strconv.ParseUint(first, 10, 31)
		b, errB := strconv.ParseUint(second, 10, 31)
		if errA != nil || errB != nil || !packPattern.MatchString(pack) {
			return fmt.Errorf("invalid line %.80q", lines.Text())
		}
		if err := line(pack, int64(a), int64(b)); err != nil {
			return err
		}
	}
	return lines.Err()
}

func parsePackList(data []byte) (packs []packUse, err error) {
	err = parseLines(bytes.NewReader(data), func(name string, size, percent int64) error {
		if size > maxPackSize || percent > 100 {
			return fmt.Errorf("invalid entry for pack %s", name)
		}
		packs = append(packs, packUse{name: strings.Clone(name), size: size, percent: percent})
		return nil
	})
	return packs, err
}

// readPackList returns the packs of a backup, or nil if the backup is self-contained.
func readPackList(ctx context.Context, store Store, r *Record) ([]packUse, error) {
	if r.Packs == nil {
		return nil, nil
	}
	var data bytes.Buffer
	f, _ := r.file(packsFile)
	if err := copyFile(ctx, &data, store, r.ID, f); err != nil {
		return nil, err
	}
	packs, err := parsePackList(data.Bytes())
	if err != nil {
		return nil, damaged(r.ID, "%s: %v", packsFile, err)
	}
	return packs, nil
}

// parseExtents parses the list of a part. Its extents refer to packs.
func parseExtents(r io.Reader, packs []packUse) (extents []extent, err error) {
	numbers := make(map[string]uint32, len(packs))
	for i, p := range packs {
		numbers[p.name] = uint32(i)
	}
	err = parseLines(r, func(name string, offset, length int64) error {
		pack, ok := numbers[name]
		switch {
		case !ok:
			return fmt.Errorf("%s does not list pack %s", packsFile, name)
		case length == 0 || offset+length > fullPackData+maxFrameData:
			return errors.New("invalid extent")
		}
		extents = append(extents, extent{pack: pack, offset: uint32(offset), length: uint32(length)})
		return nil
	})
	return extents, err
}
