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

// fetchWithin bounds how long a manifest may take to come.
const fetchWithin = time.Minute

func IsURL(name string) bool {
	lower := strings.ToLower(name)
	return strings.HasPrefix(lower, "https://") || strings.HasPrefix(lower, "http://")
}

// fetch reads a manifest from the web, as this machine sees it.
func fetch(ctx context.Context, address string) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, fetchWithin)
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, address, http.NoBody)
	if err != nil {
		return nil, clierr.Usage("", "%q is no address: %s", address, errors.Unwrap(err))
	}
	answer, err := http.DefaultClient.Do(request)
	if err != nil {
		var how *url.Error
		if errors.As(err, &how) {
			err = how.Err
		}
		return nil, clierr.Failed("", "cannot fetch %s: %s", request.URL.Redacted(), err)
	}
	defer answer.Body.Close()
	if answer.StatusCode != http.StatusOK {
		return nil, clierr.Failed(rawAddress(request.URL), "cannot fetch %s: it answers %s", request.URL.Redacted(), answer.Status)
	}
	data, err := readText(answer.Body, request.URL.Redacted())
	if err != nil {
		return nil, err
	}
	if strings.HasPrefix(answer.Header.Get("Content-Type"), "text/html") {
		return nil, clierr.Usage(rawAddress(request.URL), "%s is a page to look at, not a manifest", request.URL.Redacted())
	}
	return data, nil
}

// rawAddress is where GitHub has the file itself that a page of it shows.
func rawAddress(u *url.URL) string {
	owner, rest, _ := strings.Cut(strings.TrimPrefix(u.Path, "/"), "/")
	repository, rest, _ := strings.Cut(rest, "/")
	if file, ok := strings.CutPrefix(rest, "blob/"); ok && u.Host == "github.com" {
		return "skein apply -f https://raw.githubusercontent.com/" + owner + "/" + repository + "/" + file
	}
	return ""
}
