package providers

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/skein-dev/skein/agent/network/dnsprovider"
)

const (
	cloudflareURL = "https://api.cloudflare.com/client/v4"
	// cloudflareBlock is how long Cloudflare rejects all requests after its rate limit is exceeded.
	cloudflareBlock = 5 * time.Minute
	// A TTL of cloudflareAuto stands for cloudflareAutoTTL seconds. Proxied records always have it.
	cloudflareAuto    = 1
	cloudflareAutoTTL = 300
)

// Cloudflare's error codes.
const (
	cloudflareBadHeaders    = 6003 // returned with status 400 for a malformed token
	cloudflareNoRoute       = 7003 // the zone's ID is unknown
	cloudflareNoRecord      = 81044
	cloudflareRecordExists  = 81057
	cloudflareIdenticalData = 81058
)

// cloudflare is a client of version 4 of Cloudflare's API, which stores each value as a record with
// an ID.
type cloudflare struct {
	cfg    dnsprovider.Config
	client *http.Client
	zoneID atomic.Pointer[string]
}

func newCloudflare(cfg dnsprovider.Config) *cloudflare {
	cfg.Endpoint = strings.TrimSuffix(cmp.Or(cfg.Endpoint, cloudflareURL), "/")
	return &cloudflare{cfg: cfg, client: newHTTPClient(cfg)}
}

type cloudflareRecord struct {
	ID      string `json:"id,omitempty"`
	Name    string `json:"name"`
	Type    string `json:"type"`
	Content string `json:"content"`
	TTL     int    `json:"ttl"`
	Proxied bool   `json:"proxied"`
}

func (r cloudflareRecord) record() record {
	if r.TTL == cloudflareAuto {
		r.TTL = cloudflareAutoTTL
	}
	return newRecord(r.Type, r.TTL, r.Content)
}

func (c *cloudflare) get(ctx context.Context, name string) ([]record, error) {
	_, stored, err := c.list(ctx, name)
	var records []record
	for _, r := range stored {
		records = append(records, r.record())
	}
	return records, err
}

func (c *cloudflare) update(ctx context.Context, change dnsprovider.Change) error {
	path, stored, err := c.list(ctx, change.Name)
	if err != nil {
		return err
	}

	var alias cloudflareRecord
	if i := slices.IndexFunc(stored, func(r cloudflareRecord) bool { return r.Type == string(dnsprovider.CNAME) }); i >= 0 && len(change.Add) > 0 {
		if !change.ReplaceAlias {
			return errAlias
		}

		alias = stored[i]
		if _, err := c.do(ctx, http.MethodDelete, path+"/"+url.PathEscape(alias.ID), nil, nil); err != nil && !hasCode(err, cloudflareNoRecord) {
			return err
		}
	}

	stored = slices.DeleteFunc(stored, func(r cloudflareRecord) bool { return r.Type != string(change.Type) })
	// If the zone's owner has put the name behind Cloudflare's proxy, new values go there too.
	proxied := alias.Proxied || slices.ContainsFunc(stored, func(r cloudflareRecord) bool { return r.Proxied })
	ttl := seconds(change.TTL)
	if proxied {
		ttl = cloudflareAuto
	}
	for _, value := range change.Add {
		if slices.ContainsFunc(stored, func(r cloudflareRecord) bool { return r.record().value == value }) {
			continue
		}
		r := cloudflareRecord{Name: change.Name, Type: string(change.Type), Content: recordData(change.Type, value), TTL: ttl, Proxied: proxied}
		if _, err := c.do(ctx, http.MethodPost, path, r, nil); err != nil && !hasCode(err, cloudflareRecordExists, cloudflareIdenticalData) {
			return err
		}
	}
	for _, r := range stored {
		var err error
		if slices.Contains(change.Remove, r.record().value) {
			_, err = c.do(ctx, http.MethodDelete, path+"/"+url.PathEscape(r.ID), nil, nil)
		} else if len(change.Add) > 0 && !proxied && r.TTL != ttl {
			_, err = c.do(ctx, http.MethodPatch, path+"/"+url.PathEscape(r.ID), map[string]int{"ttl": ttl}, nil)
		}
		if err != nil && !hasCode(err, cloudflareNoRecord) {
			return err
		}
	}
	return nil
}

// list returns the path of the zone's records, and the records of one name.
func (c *cloudflare) list(ctx context.Context, name string) (path string, records []cloudflareRecord, err error) {
	id, err := c.findZone(ctx)
	if err != nil {
		return "", nil, err
	}
	path = "/zones/" + url.PathEscape(id) + "/dns_records"
	for page := 1; page <= maxPages; page++ {
		var found []cloudflareRecord
		query := url.Values{"name": {name}, "page": {strconv.Itoa(page)}, "per_page": {"100"}}
		pages, err := c.do(ctx, http.MethodGet, path+"?"+query.Encode(), nil, &found)
		if err != nil {
			if hasCode(err, cloudflareNoRoute) || errors.Is(err, dnsprovider.ErrUnauthorized) {
				c.zoneID.Store(nil) // a zone that is deleted and added again has a new ID
			}
			return "", nil, err
		}
		// The filter has already matched the name. It is not compared again, because responses spell
		// international names in Unicode.
		records = append(records, found...)
		if page >= pages {
			return path, records, nil
		}
	}
	return "", nil, fmt.Errorf("the name has more than %d pages of records", maxPages)
}

func (c *cloudflare) findZone(ctx context.Context) (string, error) {
	if id := c.zoneID.Load(); id != nil {
		return *id, nil
	}
	type zone struct{ ID, Status string }
	var zones []zone
	if _, err := c.do(ctx, http.MethodGet, "/zones?"+url.Values{"name": {c.cfg.Zone}}.Encode(), nil, &zones); err != nil {
		return "", err
	}
	if len(zones) == 0 {
		return "", fmt.Errorf("%w, or the token has no access to it", dnsprovider.ErrNoZone)
	}
	// Several accounts can have a zone of the same name, but only one of them is active.
	id := zones[max(0, slices.IndexFunc(zones, func(z zone) bool { return z.Status == "active" }))].ID
	c.zoneID.Store(&id)
	return id, nil
}

// A cloudflareError is an entry in the list of errors of a response.
type cloudflareError struct {
	Code    int
	Message string
}

func (e *cloudflareError) Error() string { return fmt.Sprintf("%s (code %d)", e.Message, e.Code) }

func hasCode(err error, codes ...int) bool {
	var e *cloudflareError
	return errors.As(err, &e) && slices.Contains(codes, e.Code)
}

// do sends a request, decodes the result, and returns the total number of pages.
func (c *cloudflare) do(ctx context.Context, method, path string, body, result any) (pages int, err error) {
	var data []byte
	if body != nil {
		if data, err = json.Marshal(body); err != nil {
			return 0, err
		}
	}
	req, err := http.NewRequestWithContext(ctx, method, c.cfg.Endpoint+path, bytes.NewReader(data))
	if err != nil {
		return 0, err
	}
	req.Header = http.Header{"Authorization": {"Bearer " + c.cfg.Token}, "Content-Type": {"application/json"}, "User-Agent": {"skein"}}
	resp, err := c.client.Do(req)
	if err != nil {
		return 0, err
	}
	defer resp.Body.Close()
	if data, err = io.ReadAll(resp.Body); err != nil {
		return 0, err
	}
	var reply struct {
		Success bool
		Errors  []*cloudflareError
		Result  json.RawMessage
		Info    struct {
			Pages int `json:"total_pages"`
		} `json:"result_info"`
	}
	cause := fmt.Errorf("unexpected response with status %d", resp.StatusCode)
	decodeErr := json.Unmarshal(data, &reply)
	if len(reply.Errors) > 0 && reply.Errors[0] != nil {
		cause = reply.Errors[0]
	}
	switch status := resp.StatusCode; {
	case status == http.StatusTooManyRequests:
		return 0, rateLimited(resp.Header, cloudflareBlock)
	case status == http.StatusUnauthorized || status == http.StatusForbidden || hasCode(cause, cloudflareBadHeaders):
		return 0, unauthorized(cause.Error())
	case hasCode(cause, cloudflareNoRoute):
		return 0, fmt.Errorf("%w: %w", dnsprovider.ErrNoZone, cause)
	case status == http.StatusBadRequest && method != http.MethodGet: // such as for a record that another product manages
		return 0, fmt.Errorf("%w: %w", dnsprovider.ErrRefused, cause)
	case status/100 != 2 || decodeErr != nil || !reply.Success:
		return 0, cause
	case result == nil:
		return 0, nil
	}
	return reply.Info.Pages, json.Unmarshal(reply.Result, result)
}
