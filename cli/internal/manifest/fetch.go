package manifest

import (
	"context"
	"errors"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/skein-dev/skein/cli/internal/clierr"
)

// fetchTimeout limits the download of a manifest.
const fetchTimeout = time.Minute

func IsURL(name string) bool {
	lower := strings.ToLower(name)
	return strings.HasPrefix(lower, "https://") || strings.HasPrefix(lower, "http://")
}

// fetch downloads a manifest. The CLI makes the request itself, not a node.
func fetch(ctx context.Context, address string) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, fetchTimeout)
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, address, http.NoBody)
	if err != nil {
		return nil, clierr.Usage("", "invalid URL %q: %s", address, errors.Unwrap(err))
	}
	resp, err := http.DefaultClient.Do(request)
	if err != nil {
		var urlErr *url.Error
		if errors.As(err, &urlErr) {
			err = urlErr.Err
		}
		return nil, clierr.Failed("", "cannot fetch %s: %s", request.URL.Redacted(), err)
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return nil, clierr.Failed(rawURLHint(request.URL), "cannot fetch %s: the server returned %s", request.URL.Redacted(), resp.Status)
	}
	data, err := readText(resp.Body, request.URL.Redacted())
	if err != nil {
		return nil, err
	}
	if strings.HasPrefix(resp.Header.Get("Content-Type"), "text/html") {
		return nil, clierr.Usage(rawURLHint(request.URL), "%s is an HTML page, not a manifest", request.URL.Redacted())
	}
	return data, nil
}

// rawURLHint returns a command with the raw URL for a GitHub file page, or "" for any other URL.
func rawURLHint(u *url.URL) string {
	owner, rest, _ := strings.Cut(strings.TrimPrefix(u.Path, "/"), "/")
	repository, rest, _ := strings.Cut(rest, "/")
	if file, ok := strings.CutPrefix(rest, "blob/"); ok && u.Host == "github.com" {
		return "skein apply -f https://raw.githubusercontent.com/" + owner + "/" + repository + "/" + file
	}
	return ""
}
