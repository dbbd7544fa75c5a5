package addressprovider

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"time"
)

type webhook struct {
	Credentials
	http *http.Client
}

// NewWebhook returns a Provider that posts each Request to a URL.
func NewWebhook(c Credentials, dial DialFunc) (Provider, error) {
	client, err := c.client(dial)
	if err != nil {
		return nil, err
	}
	return &webhook{c, client}, nil
}

func (w *webhook) Route(ctx context.Context, req Request) (Result, error) {
	defer w.http.CloseIdleConnections()
	body, err := json.Marshal(req)
	if err != nil {
		return Result{}, err
	}
	post, err := http.NewRequestWithContext(ctx, http.MethodPost, w.URL, bytes.NewReader(body))
	if err != nil {
		return Result{}, withoutURL(err)
	}
	post.Header.Set("Authorization", "Bearer "+w.Token)
	post.Header.Set("Content-Type", "application/json")
	resp, err := w.http.Do(post)
	if err != nil {
		return Result{}, fmt.Errorf("call the webhook: %w", withoutURL(err))
	}
	defer resp.Body.Close()
	switch resp.StatusCode {
	case http.StatusOK, http.StatusCreated, http.StatusNoContent: // 202 would not mean that the route exists
		return Result{}, nil
	case http.StatusTooManyRequests:
		seconds, _ := strconv.ParseUint(resp.Header.Get("Retry-After"), 10, 16) // 0 selects the usual backoff
		return Result{}, &RateLimitError{RetryAfter: time.Duration(seconds) * time.Second}
	}
	var message []byte
	if strings.HasPrefix(resp.Header.Get("Content-Type"), "text/plain") {
		message, _ = io.ReadAll(io.LimitReader(resp.Body, maxOutput)) // the status is enough
	}
	err = fmt.Errorf("the webhook returned status %d%s", resp.StatusCode, w.quote(string(message)))
	if resp.StatusCode == http.StatusUnauthorized {
		return Result{}, err
	}
	return Result{}, &RefusedError{err}
}
