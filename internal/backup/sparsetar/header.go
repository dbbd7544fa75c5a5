package sparsetar

import (
	"archive/tar"
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"
)

const (
	// MaxHeader is the limit of package tar for the PAX records of an entry, and for a sparse map.
	MaxHeader = 1 << 20
	// MaxParts keeps a sparse map below MaxHeader: a part takes at most 40 bytes.
	MaxParts = 25_000
)

// A file with a Checksum has this PAX record. GNU tar warns about custom keywords, but
// ignores comments.
const (
	CommentRecord = "comment"
	Comment       = "checksum in " + SumsFile
)

// Every header block has this magic.
const (
	Magic       = "ustar"
	MagicOffset = 257
)

// BlockSize is the tar block size.
const BlockSize = 512

// Padding returns the bytes that follow data of a size, up to the end of its last block.
func Padding(size int64) int64 { return -size & (BlockSize - 1) }

// WriteHeader writes the headers and map of a sparse file in GNU's PAX sparse format 1.0,
// which package tar can read but not write. It returns the entry's stored size, including the map
// but not the final padding. hasChecksum means that the file is listed in SumsFile.
func WriteHeader(w io.Writer, h *tar.Header, parts []Part, hasChecksum bool) (int64, error) {
	stored := int64(0)
	list := append(slices.Clone(parts), Part{h.Size, 0}) // GNU tar needs an end marker
	sparseMap := fmt.Appendln(nil, len(list))
	for _, p := range list {
		sparseMap = fmt.Appendf(sparseMap, "%d\n%d\n", p.Offset, p.Length)
		stored += p.Length
	}
	sparseMap = append(sparseMap, make([]byte, Padding(int64(len(sparseMap))))...)
	stored += int64(len(sparseMap))
	records := map[string]string{
		"GNU.sparse.major": "1", "GNU.sparse.minor": "0", "GNU.sparse.name": h.Name, "GNU.sparse.realsize": strconv.FormatInt(h.Size, 10),
		"size": strconv.FormatInt(stored, 10), "uid": strconv.Itoa(h.Uid), "gid": strconv.Itoa(h.Gid),
		"mtime": paxTime(h.ModTime),
	}
	if hasChecksum {
		records[CommentRecord] = Comment
	}
	maps.Copy(records, h.PAXRecords)
	var body strings.Builder
	for _, key := range slices.Sorted(maps.Keys(records)) {
		body.WriteString(paxRecord(key, records[key]))
	}
	if body.Len() > MaxHeader {
		return 0, tar.ErrFieldTooLong
	}
	body.WriteString(strings.Repeat("\x00", int(Padding(int64(body.Len())))))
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
	b := make([]byte, BlockSize)
	copy(b, name)
	copy(b[100:], fmt.Sprintf("%07o", mode))
	copy(b[108:], "0000000")
	copy(b[116:], "0000000")
	copy(b[124:], fmt.Sprintf("%011o", size))
	copy(b[136:], "00000000000")
	copy(b[148:], "        ")
	b[156] = kind
	copy(b[MagicOffset:], Magic+"\x0000")
	total := 0
	for _, c := range b {
		total += int(c)
	}
	copy(b[148:], fmt.Sprintf("%06o\x00 ", total))
	return string(b)
}
