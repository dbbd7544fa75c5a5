//go:build lab

package labtest

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
)

var (
	errSiteStatus = errors.New("status")
	errNotFound   = fmt.Errorf("%w 404", errSiteStatus)
	errInternal   = fmt.Errorf("%w 500", errSiteStatus)
)

// A siteClient sends requests to one host name.
type siteClient struct {
	client *http.Client
	host   string
}

// do sends a request, and returns the body of a successful response.
func (w siteClient) do(method, path string, header http.Header, body string) (string, error) {
	req, err := http.NewRequest(method, "https://"+w.host+path, strings.NewReader(body))
	if err != nil {
		return "", err
	}
	if header != nil {
		req.Header = header
	}

	resp, err := w.client.Do(req)
	if err != nil {
		return "", errors.Unwrap(err) // without the URL, so that equal failures have the same text
	}
	defer resp.Body.Close()

	text, err := io.ReadAll(resp.Body)
	switch resp.StatusCode {
	case http.StatusOK, http.StatusCreated:
		return string(text), err
	case http.StatusNotFound:
		return "", fmt.Errorf("%w: %.100q", errNotFound, text)
	case http.StatusInternalServerError:
		return "", fmt.Errorf("%w: %.100q", errInternal, text)
	default:
		return "", fmt.Errorf("%w %d: %.100q", errSiteStatus, resp.StatusCode, text)
	}
}

func (w siteClient) get(path string) (string, error) { return w.do(http.MethodGet, path, nil, "") }
