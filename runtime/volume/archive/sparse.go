package archive

import (
	"archive/tar"
	"cmp"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// part is a region of a file that contains data.
type part struct{ offset, length int64 }

// dataParts returns the regions of f that are not holes. A file system without hole support reports
// the whole file as data.
func dataParts(f *os.File, size int64) ([]part, error) {
	var out []part
	for offset := int64(0); offset < size; {
		from, err := f.Seek(offset, unix.SEEK_DATA)
		if errors.Is(err, unix.ENXIO) {
			break // the rest is a hole
		}
		if err != nil {
			return nil, err
		}
		to, err := f.Seek(from, unix.SEEK_HOLE)
		if err != nil {
			return nil, err
		}
		if from >= size {
			break
		}
		to = min(to, size)
		out = append(out, part{from, to - from})
		offset = to
	}
	return out, nil
}

func dataBytes(parts []part) (n int64) {
	for _, p := range parts {
		n += p.length
	}
	return n
}

const (
	// maxHeader is the limit of package tar for the PAX records of an entry, and for a sparse map.
	maxHeader = 1 << 20
	// maxParts keeps a sparse map below maxHeader: a part takes at most 40 bytes.
	maxParts = 25_000
)

// joinParts merges parts across the smallest holes until at most limit remain.
func joinParts(parts []part, limit int) []part {
	if len(parts) <= limit {
		return parts
	}
	gap := func(i int) int64 { return parts[i].offset - parts[i-1].offset - parts[i-1].length }
	starts := make([]int, 0, len(parts)) // the parts that follow a hole
	for i := 1; i < len(parts); i++ {
		starts = append(starts, i)
	}
	slices.SortStableFunc(starts, func(a, b int) int { return cmp.Compare(gap(b), gap(a)) })
	starts = starts[:limit-1]
	slices.Sort(starts)
	joined := make([]part, 0, limit)
	first := 0
	for _, next := range append(starts, len(parts)) {
		last := parts[next-1]
		joined = append(joined, part{parts[first].offset, last.offset + last.length - parts[first].offset})
		first = next
	}
	return joined
}

// A file with a sparseChecksum has this PAX record. GNU tar warns about custom keywords, but
// ignores comments.
const (
	commentRecord = "comment"
	sparseComment = "checksum in " + sparseSumsFile
)

// Every header block has this magic.
const (
	magic       = "ustar"
	magicOffset = 257
)

// blockSize is the tar block size.
const blockSize = 512

func padding(size int64) int64 { return -size & (blockSize - 1) }

// writeSparseHeader writes the headers and map of a sparse file in GNU's PAX sparse format 1.0,
// which package tar can read but not write. It returns the entry's stored size, including the map
// but not the final padding.
func writeSparseHeader(w io.Writer, h *tar.Header, c *content) (int64, error) {
	stored := int64(0)
	list := append(slices.Clone(c.parts), part{h.Size, 0}) // GNU tar needs an end marker
	sparseMap := fmt.Appendln(nil, len(list))
	for _, p := range list {
		sparseMap = fmt.Appendf(sparseMap, "%d\n%d\n", p.offset, p.length)
		stored += p.length
	}
	sparseMap = append(sparseMap, zeros[:padding(int64(len(sparseMap)))]...)
	stored += int64(len(sparseMap))
	records := map[string]string{
		"GNU.sparse.major": "1", "GNU.sparse.minor": "0", "GNU.sparse.name": h.Name, "GNU.sparse.realsize": strconv.FormatInt(h.Size, 10),
		"size": strconv.FormatInt(stored, 10), "uid": strconv.Itoa(h.Uid), "gid": strconv.Itoa(h.Gid),
		"mtime": paxTime(h.ModTime),
	}
	if c.sparse {
		records[commentRecord] = sparseComment
	}
	maps.Copy(records, h.PAXRecords)
	var body strings.Builder
	for _, key := range slices.Sorted(maps.Keys(records)) {
		body.WriteString(paxRecord(key, records[key]))
	}
	if body.Len() > maxHeader {
		return 0, tar.ErrFieldTooLong
	}
	body.WriteString(strings.Repeat("\x00", int(padding(int64(body.Len())))))
	length := int64(body.Len())
	for _, text := range []string{
		plainHeader("PaxHeaders/GNUSparseFile", tar.TypeXHeader, length-trailing(body.String()), 0o600), body.String(),
		plainHeader("GNUSparseFile", tar.TypeReg, min(stored, 1<<33-1), h.Mode), string(sparseMap),
	} {
		if _, err := io.WriteString(w, text); err != nil {
			return 0, err
		}
	}
	return stored, nil
}

func trailing(s string) int64 { return int64(len(s) - len(strings.TrimRight(s, "\x00"))) }

// paxTime formats a time as a decimal number of seconds. The sign also applies to the fraction.
func paxTime(t time.Time) string {
	if t.Unix() < 0 && t.Nanosecond() > 0 {
		return fmt.Sprintf("-%d.%09d", -(t.Unix() + 1), 1e9-t.Nanosecond())
	}
	return fmt.Sprintf("%d.%09d", t.Unix(), t.Nanosecond())
}

// paxRecord returns "LENGTH KEY=VALUE", where the length includes its own digits.
func paxRecord(key, value string) string {
	rest := " " + key + "=" + value + "\n"
	n := len(rest)
	for n != len(rest)+len(strconv.Itoa(n)) {
		n = len(rest) + len(strconv.Itoa(n))
	}
	return strconv.Itoa(n) + rest
}

// plainHeader returns a ustar header block. Values that do not fit are in PAX records.
func plainHeader(name string, kind byte, size, mode int64) string {
	b := make([]byte, blockSize)
	copy(b, name)
	copy(b[100:], fmt.Sprintf("%07o", mode))
	copy(b[108:], "0000000")
	copy(b[116:], "0000000")
	copy(b[124:], fmt.Sprintf("%011o", size))
	copy(b[136:], "00000000000")
	copy(b[148:], "        ")
	b[156] = kind
	copy(b[magicOffset:], magic+"\x0000")
	total := 0
	for _, c := range b {
		total += int(c)
	}
	copy(b[148:], fmt.Sprintf("%06o\x00 ", total))
	return string(b)
}
