package release

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"net/http"
	"net/url"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/skein-dev/skein/cli/internal/clierr"
)

// A source is a directory with the files of a release.
type source interface {
	fmt.Stringer
	// fetch returns the local path of a file.
	fetch(ctx context.Context, name string) (string, error)
}

// open splits a location into its directory and its file name, which is empty for a directory.
func (r *Release) open(location string) (source, string, error) {
	if !strings.HasPrefix(location, "https://") && !strings.HasPrefix(location, "http://") {
		info, err := os.Stat(location)
		switch {
		case err != nil:
			return nil, "", clierr.Unreadable(err)
		case info.IsDir():
			return directory(location), "", nil
		case kindOf(location) == "":
			return nil, "", clierr.Usage("", "%s is neither a .deb package nor a .tar.gz archive", location)
		}
		return directory(filepath.Dir(location)), filepath.Base(location), nil
	}
	base, err := url.Parse(location)
	if err != nil {
		return nil, "", clierr.Usage("", "invalid --package URL: %s", errors.Unwrap(err))
	}
	if r.temp, err = os.MkdirTemp("", "skein-package-"); err != nil {
		return nil, "", err
	}
	name := ""
	if kindOf(base.Path) != "" {
		base.Path, name = path.Split(base.Path)
		base.RawPath = ""
	}
	return &server{base: base, dir: r.temp}, name, nil
}

type directory string

func (d directory) String() string { return string(d) }

func (d directory) fetch(_ context.Context, name string) (string, error) {
	return filepath.Join(string(d), name), nil
}

func (d directory) list() ([]string, error) {
	entries, err := os.ReadDir(string(d))
	var names []string
	for _, entry := range entries {
		names = append(names, entry.Name())
	}
	return names, err
}

// listNames returns the files of a source. A server's files are those that have a checksum.
func listNames(src source, sums map[string]string) ([]string, error) {
	if dir, ok := src.(directory); ok {
		return dir.list()
	}
	return slices.Sorted(maps.Keys(sums)), nil
}

// A server is a directory on a web server.
type server struct {
	base *url.URL
	dir  string // for downloads
}

// String omits the credentials and the query, which may be secret.
func (s *server) String() string { return s.base.Scheme + "://" + s.base.Host + s.base.Path }

// stallTimeout is how long a download may make no progress.
const stallTimeout = time.Minute

func (s *server) fetch(ctx context.Context, name string) (string, error) {
	local := filepath.Join(s.dir, filepath.Base(name))
	if err := download(ctx, s.base.JoinPath(name), local); err != nil {
		if wrapped, ok := errors.AsType[*url.Error](err); ok {
			err = wrapped.Err
		}
		return "", fmt.Errorf("download %s from %s: %w", name, s, err)
	}
	return local, nil
}

func download(ctx context.Context, from *url.URL, to string) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	stall := time.AfterFunc(stallTimeout, func() { cancel(errors.New("the server stopped responding")) })
	defer stall.Stop()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, from.String(), nil)
	if err != nil {
		return err
	}
	if kindOf(from.Path) == Archive {
		// Some servers label a .gz file with "Content-Encoding: gzip". Without this header, the
		// client would decompress the archive, which changes its checksum.
		req.Header.Set("Accept-Encoding", "identity")
	}
	resp, err := (&http.Client{CheckRedirect: checkRedirect}).Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return &statusError{code: resp.StatusCode, status: resp.Status}
	}
	f, err := os.Create(to)
	if err != nil {
		return err
	}
	_, err = io.Copy(io.MultiWriter(f, watchdog{stall}), resp.Body)
	return errors.Join(err, f.Close())
}

// A statusError is a response other than 200 OK. It matches fs.ErrNotExist if the status is 404.
type statusError struct {
	code   int
	status string
}

func (e *statusError) Error() string { return e.status }

func (e *statusError) Is(target error) bool {
	return target == fs.ErrNotExist && e.code == http.StatusNotFound
}

// A watchdog restarts its timer on every write.
type watchdog struct{ timer *time.Timer }

func (w watchdog) Write(p []byte) (int, error) {
	w.timer.Reset(stallTimeout)
	return len(p), nil
}

func checkRedirect(req *http.Request, via []*http.Request) error {
	if via[0].URL.Scheme == "https" && req.URL.Scheme != "https" {
		return errors.New("redirected from HTTPS to HTTP")
	}
	if len(via) >= 10 {
		return errors.New("too many redirects")
	}
	return nil
}

// readFile returns the contents of a text file. It refuses a web page, which some servers send with
// the status 200 in place of a file that is missing or requires a login.
func readFile(ctx context.Context, src source, name string) ([]byte, error) {
	local, err := src.fetch(ctx, name)
	if err != nil {
		return nil, err
	}
	text, err := os.ReadFile(local)
	if err != nil {
		return nil, err
	}
	if strings.HasPrefix(http.DetectContentType(text), "text/html") {
		return nil, fmt.Errorf("%s in %s is a web page instead of the expected file", name, src)
	}
	return text, nil
}

func hashFile(name string) (sum string, size int64, err error) {
	f, err := os.Open(name)
	if err != nil {
		return "", 0, err
	}
	defer f.Close()
	hash := sha256.New()
	size, err = io.Copy(hash, f)
	return hex.EncodeToString(hash.Sum(nil)), size, err
}
