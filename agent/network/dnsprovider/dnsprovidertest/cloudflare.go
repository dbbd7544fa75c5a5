package dnsprovidertest

import (
	"crypto/rand"
	"encoding/json"
	"net/http"
	"slices"

	"github.com/skein-dev/skein/agent/network/dnsprovider"
)

// Cloudflare is a mock of the zones and DNS records in version 4 of Cloudflare's API. Its base URL
// is the root of the server.
type Cloudflare struct {
	API
	zone, zoneID string
	records      []CloudflareRecord
	protected    []string
}

// A CloudflareRecord is a record as Cloudflare stores it.
type CloudflareRecord struct {
	ID      string `json:"id"`
	Name    string `json:"name"`
	Type    string `json:"type"`
	Content string `json:"content"`
	TTL     int    `json:"ttl"`
	Proxied bool   `json:"proxied"`
}

// NewCloudflare returns a mock with one empty zone.
func NewCloudflare(zone, token string) *Cloudflare {
	c := &Cloudflare{zone: zone, zoneID: rand.Text()}
	c.mux = http.NewServeMux()
	c.token = token
	c.failure = cloudflareFailure
	c.mux.HandleFunc("GET /zones", c.listZones)
	for pattern, handle := range map[string]http.HandlerFunc{
		"GET /zones/{zone}/dns_records": c.list, "POST /zones/{zone}/dns_records": c.create,
		"PATCH /zones/{zone}/dns_records/{id}": c.change, "DELETE /zones/{zone}/dns_records/{id}": c.change,
	} {
		c.mux.HandleFunc(pattern, func(w http.ResponseWriter, r *http.Request) {
			if r.PathValue("zone") != c.zoneID {
				cloudflareError(w, http.StatusNotFound, 7003, "no route to "+r.URL.Path)
				return
			}
			handle(w, r)
		})
	}
	return c
}

// Add stores a record as the zone's owner would.
func (c *Cloudflare) Add(record CloudflareRecord) {
	c.mu.Lock()
	defer c.mu.Unlock()
	record.ID = rand.Text()
	c.records = append(c.records, record)
}

// Protect makes the mock refuse new records for a name, as for one that a Worker serves.
func (c *Cloudflare) Protect(name string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.protected = append(c.protected, name)
}

// Records returns all records, oldest first.
func (c *Cloudflare) Records() []CloudflareRecord {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clone(c.records)
}

// RecreateZone deletes the zone and adds it again, which changes its ID.
func (c *Cloudflare) RecreateZone() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.zoneID = rand.Text()
	c.records = nil
}

func cloudflareError(w http.ResponseWriter, status, code int, message string) {
	reply(w, status, object{"success": false, "errors": []object{{"code": code, "message": message}}, "result": nil})
}

func cloudflareFailure(w http.ResponseWriter, r *http.Request, status int) {
	switch status {
	case http.StatusUnauthorized, http.StatusForbidden: // quotes the token, which clients must not pass on
		cloudflareError(w, http.StatusForbidden, 9109, "invalid access token: "+r.Header.Get("Authorization"))
	case http.StatusTooManyRequests:
		w.Header().Set("Retry-After", "42")
		cloudflareError(w, status, 971, "too many requests")
	default:
		cloudflareError(w, status, 10001, http.StatusText(status))
	}
}

func cloudflareList[T any](w http.ResponseWriter, r *http.Request, all []T) {
	items, page, pages := paginate(r, all)
	info := object{"page": page, "per_page": pageSize, "count": len(items), "total_count": len(all), "total_pages": pages}
	reply(w, http.StatusOK, object{"success": true, "errors": []object{}, "result": items, "result_info": info})
}

func (c *Cloudflare) listZones(w http.ResponseWriter, r *http.Request) {
	var zones []object
	if name := r.FormValue("name"); name == "" || name == c.zone {
		zones = append(zones, object{"id": c.zoneID, "name": c.zone, "status": "active"})
	}
	cloudflareList(w, r, zones)
}

func (c *Cloudflare) list(w http.ResponseWriter, r *http.Request) {
	name := r.FormValue("name")
	cloudflareList(w, r, slices.DeleteFunc(slices.Clone(c.records), func(record CloudflareRecord) bool { return name != "" && record.Name != name }))
}

func validCloudflareTTL(ttl int) bool { return ttl == 1 || 60 <= ttl && ttl <= 86400 }

func (c *Cloudflare) create(w http.ResponseWriter, r *http.Request) {
	var record CloudflareRecord
	err := json.NewDecoder(r.Body).Decode(&record)
	if err != nil || dnsprovider.CheckName(c.zone, record.Name) != nil || !validCloudflareTTL(record.TTL) || record.Proxied && record.Type == "TXT" {
		cloudflareError(w, http.StatusBadRequest, 1004, "invalid record")
		return
	}
	if slices.Contains(c.protected, record.Name) {
		cloudflareError(w, http.StatusBadRequest, 81062, "another product manages the name")
		return
	}
	for _, other := range c.records {
		switch {
		case other.Name != record.Name:
		case other.Type == record.Type && other.Content == record.Content:
			cloudflareError(w, http.StatusBadRequest, 81058, "the record exists")
			return
		case other.Type == "CNAME" && record.Type != "TXT":
			cloudflareError(w, http.StatusBadRequest, 81054, "the name has a CNAME record")
			return
		}
	}
	record.ID = rand.Text()
	c.records = append(c.records, record)
	reply(w, http.StatusOK, object{"success": true, "errors": []object{}, "result": record})
}

func (c *Cloudflare) change(w http.ResponseWriter, r *http.Request) {
	i := slices.IndexFunc(c.records, func(record CloudflareRecord) bool { return record.ID == r.PathValue("id") })
	if i < 0 {
		cloudflareError(w, http.StatusNotFound, 81044, "no such record")
		return
	}
	record := c.records[i]
	if r.Method == http.MethodDelete {
		c.records = slices.Delete(c.records, i, i+1)
	} else if err := json.NewDecoder(r.Body).Decode(&record); err != nil || !validCloudflareTTL(record.TTL) {
		cloudflareError(w, http.StatusBadRequest, 1004, "invalid record")
		return
	} else {
		c.records[i] = record
	}
	reply(w, http.StatusOK, object{"success": true, "errors": []object{}, "result": record})
}
