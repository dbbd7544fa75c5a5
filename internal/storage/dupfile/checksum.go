package dupfile

import (
	"bytes"
	"errors"
	"hash/crc32"
	"slices"
)

// ChecksumSize is the length of the line that holds a checksum. The line is a newline, the bits of the
// content's CRC-32 as spaces (0) and tabs (1), least significant first, and another newline.
const ChecksumSize = checksumBits + 2

const checksumBits = 32

// Errors of Verify.
var (
	ErrNoChecksum = errors.New("the checksum is missing")
	ErrChecksum   = errors.New("the checksum does not match")
)

// Append returns a copy of content with its checksum.
func Append(content []byte) []byte {
	line := bytes.Repeat([]byte{'\n'}, ChecksumSize)
	sum := crc32.ChecksumIEEE(content)
	for bit := range checksumBits {
		line[1+bit] = " \t"[sum>>bit&1]
	}
	return slices.Concat(content, line)
}

// Verify checks the checksum at the end of data, and returns the content before it.
func Verify(data []byte) ([]byte, error) {
	end := len(data) - ChecksumSize
	if end < 0 || !isChecksum(data[end:]) {
		return nil, ErrNoChecksum
	}

	content := data[:end]
	if !bytes.Equal(data, Append(content)) {
		return nil, ErrChecksum
	}
	return content, nil
}

func isChecksum(line []byte) bool {
	bits := line[1 : 1+checksumBits]
	delimited := line[0] == '\n' && line[ChecksumSize-1] == '\n'
	return delimited && len(bytes.Trim(bits, " \t")) == 0
}
