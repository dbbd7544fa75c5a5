package release

import (
	"archive/tar"
	"bufio"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"net/textproto"
	"os"
	"path"
	"regexp"
	"strconv"
	"strings"

	"github.com/klauspost/compress/zstd"
	"github.com/ulikunitz/xz"

	"github.com/skein-dev/skein/internal/protocol/buildversion"
)

// describe reads the version and the architecture from a file's contents, because files get
// renamed.
func describe(name string, kind Kind) (version, arch string, err error) {
	f, err := os.Open(name)
	if err != nil {
		return "", "", err
	}
	defer f.Close()
	if kind == Deb {
		return describeDeb(f)
	}
	return describeArchive(f)
}

var rootPattern = regexp.MustCompile(`^skein-([^/]+)-linux-([a-z0-9]+)(/|$)`)

func describeArchive(r io.Reader) (version, arch string, err error) {
	plain, err := gzip.NewReader(r)
	if err != nil {
		return "", "", err
	}
	header, err := tar.NewReader(plain).Next()
	if err != nil {
		return "", "", err
	}
	m := rootPattern.FindStringSubmatch(header.Name)
	if m == nil || strings.HasPrefix(m[1], "cli-") {
		return "", "", fmt.Errorf("it contains %q", header.Name)
	}
	if buildversion.Valid("v" + m[1]) {
		return "v" + m[1], m[2], nil
	}
	return m[1], m[2], nil
}

func describeDeb(r io.Reader) (version, arch string, err error) {
	member, err := debMember(r, "control.tar")
	if err != nil {
		return "", "", err
	}
	defer member.Close()
	files := tar.NewReader(member)
	for {
		header, err := files.Next()
		if err != nil {
			return "", "", fmt.Errorf("find the control file: %w", err)
		}
		if path.Clean(header.Name) == "control" {
			break
		}
	}
	fields, err := textproto.NewReader(bufio.NewReader(files)).ReadMIMEHeader()
	if err != nil && !errors.Is(err, io.EOF) {
		return "", "", err
	}
	if name := fields.Get("Package"); name != "skein" {
		return "", "", fmt.Errorf("it contains the package %q", name)
	}
	return fromDebian(fields.Get("Version")), fields.Get("Architecture"), nil
}

// debMember returns the decompressed contents of a member of a Debian package. See deb(5) and ar(5).
func debMember(r io.Reader, name string) (io.ReadCloser, error) {
	const magic = "!<arch>\n"
	header := make([]byte, 60)
	if _, err := io.ReadFull(r, header[:len(magic)]); err != nil || string(header[:len(magic)]) != magic {
		return nil, errors.New("it is not a Debian package")
	}
	for {
		if _, err := io.ReadFull(r, header); err != nil {
			return nil, fmt.Errorf("find %s: %w", name, err)
		}
		size, err := strconv.ParseInt(strings.TrimSpace(string(header[48:58])), 10, 64)
		if err != nil {
			return nil, fmt.Errorf("find %s: %w", name, err)
		}
		if extension, ok := strings.CutPrefix(strings.TrimRight(string(header[:16]), " /"), name); ok {
			return decompress(bufio.NewReader(io.LimitReader(r, size)), extension)
		}
		if _, err := io.CopyN(io.Discard, r, size+size%2); err != nil {
			return nil, fmt.Errorf("find %s: %w", name, err)
		}
	}
}

func decompress(r io.Reader, extension string) (io.ReadCloser, error) {
	switch extension {
	case "":
		return io.NopCloser(r), nil
	case ".gz":
		return gzip.NewReader(r)
	case ".xz":
		plain, err := xz.NewReader(r)
		return io.NopCloser(plain), err
	case ".zst":
		plain, err := zstd.NewReader(r)
		if err != nil {
			return nil, err
		}
		return plain.IOReadCloser(), nil
	}
	return nil, fmt.Errorf("unknown compression %q", extension)
}
