package dnsprovidertest

import (
	"encoding/json"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"
)

// HetznerDefaultTTL is the TTL of the mock's zone, in seconds.
const HetznerDefaultTTL = 3600

// Hetzner is a mock of the zones, RRSets and actions in the Hetzner Cloud API. Its base URL is the
// root of the server. An action takes effect only when the client has polled it.
type Hetzner struct {
	API
	zone       string
	sets       []*hetznerSet
	actions    []*hetznerAction // the ID is the index plus one
	polls      int
	failAction bool
	protected  []string
}

type hetznerSet struct {
	ID      string          `json:"id"`
	Name    string          `json:"name"`
	Type    string          `json:"type"`
	TTL     *int            `json:"ttl"`
	Records []hetznerRecord `json:"records"`
	Zone    int             `json:"zone"`
}

type hetznerRecord struct {
	Value string `json:"value"`
}

type hetznerAction struct {
	ID     int    `json:"id"`
	Status string `json:"status"`
	Error  object `json:"error"`

	polls int // left until the action completes
	apply func()
}

// NewHetzner returns a mock with one empty zone.
func NewHetzner(zone, token string) *Hetzner {
	h := &Hetzner{zone: zone, polls: 1}
	h.mux = http.NewServeMux()
	h.token = token
	h.failure = hetznerFailure
	h.mux.HandleFunc("GET /actions", h.listActions)
	for pattern, handle := range map[string]http.HandlerFunc{
		"GET /zones/{zone}": h.getZone, "GET /zones/{zone}/rrsets": h.list, "POST /zones/{zone}/rrsets/{name}/{type}/actions/{command}": h.act,
	} {
		h.mux.HandleFunc(pattern, func(w http.ResponseWriter, r *http.Request) {
			if id := r.PathValue("zone"); id != zone && id != "1" {
				hetznerError(w, http.StatusNotFound, "not_found", "no such zone")
				return
			}
			handle(w, r)
		})
	}
	return h
}

// SetActions sets how many polls later actions take, and whether they then fail.
func (h *Hetzner) SetActions(polls int, fail bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.polls = polls
	h.failAction = fail
}

// Add stores a record as the zone's owner would. The name is relative to the zone, and the value is
// in the syntax of zone files. A new RRSet has the zone's default TTL.
func (h *Hetzner) Add(name, typ, value string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.add(name, typ, nil, hetznerRecord{value})
}

// Protect makes the mock refuse changes to the RRSets of a name, which is relative to the zone.
func (h *Hetzner) Protect(name string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.protected = append(h.protected, name)
}

func (h *Hetzner) find(name, typ string) *hetznerSet {
	if i := slices.IndexFunc(h.sets, func(s *hetznerSet) bool { return s.Name == name && s.Type == typ }); i >= 0 {
		return h.sets[i]
	}
	return nil
}

func (h *Hetzner) add(name, typ string, ttl *int, records ...hetznerRecord) {
	set := h.find(name, typ)
	if set == nil {
		set = &hetznerSet{ID: name + "/" + typ, Name: name, Type: typ, TTL: ttl, Zone: 1}
		h.sets = append(h.sets, set)
	}
	set.Records = append(set.Records, records...)
}

func hetznerError(w http.ResponseWriter, status int, code, message string) {
	reply(w, status, object{"error": object{"code": code, "message": message}})
}

func hetznerFailure(w http.ResponseWriter, r *http.Request, status int) {
	switch status {
	case http.StatusUnauthorized: // quotes the token, which clients must not pass on
		hetznerError(w, status, "unauthorized", "cannot authenticate "+r.Header.Get("Authorization"))
	case http.StatusForbidden:
		hetznerError(w, status, "token_readonly", "the token is read-only")
	case http.StatusTooManyRequests:
		w.Header().Set("RateLimit-Limit", "3600")
		w.Header().Set("RateLimit-Remaining", "0")
		w.Header().Set("RateLimit-Reset", strconv.FormatInt(time.Now().Add(time.Hour).Unix(), 10))
		hetznerError(w, status, "rate_limit_exceeded", "too many requests")
	default:
		hetznerError(w, status, "server_error", http.StatusText(status))
	}
}

func hetznerList[T any](w http.ResponseWriter, r *http.Request, key string, all []T) {
	items, page, pages := paginate(r, all)
	info := object{"page": page, "per_page": pageSize, "last_page": pages, "total_entries": len(all), "next_page": nil}
	if page < pages {
		info["next_page"] = page + 1
	}
	reply(w, http.StatusOK, object{key: items, "meta": object{"pagination": info}})
}

func (h *Hetzner) getZone(w http.ResponseWriter, _ *http.Request) {
	reply(w, http.StatusOK, object{"zone": object{"id": 1, "name": h.zone, "mode": "primary", "ttl": HetznerDefaultTTL}})
}

func (h *Hetzner) list(w http.ResponseWriter, r *http.Request) {
	name := r.FormValue("name")
	hetznerList(w, r, "rrsets", slices.DeleteFunc(slices.Clone(h.sets), func(s *hetznerSet) bool { return name != "" && s.Name != name }))
}

func (h *Hetzner) act(w http.ResponseWriter, r *http.Request) {
	var body hetznerSet
	name, typ := r.PathValue("name"), r.PathValue("type")
	if slices.Contains(h.protected, name) {
		hetznerError(w, http.StatusLocked, "protected", "the RRSet is protected")
		return
	}

	set := h.find(name, typ)
	stored := func(record hetznerRecord) bool { return set != nil && slices.Contains(set.Records, record) }
	valid := json.NewDecoder(r.Body).Decode(&body) == nil && (body.TTL == nil || *body.TTL >= 60) && !strings.HasSuffix(name, h.zone) &&
		!slices.ContainsFunc(body.Records, func(record hetznerRecord) bool { return typ == "TXT" && !strings.HasPrefix(record.Value, `"`) })
	action := &hetznerAction{ID: len(h.actions) + 1, Status: "running", polls: h.polls}
	switch command := r.PathValue("command"); {
	case command == "add_records":
		valid = valid && len(body.Records) > 0 && !slices.ContainsFunc(body.Records, stored) && h.find(name, "CNAME") == nil &&
			(set == nil || body.TTL == nil || set.TTL != nil && *set.TTL == *body.TTL)
		action.apply = func() { h.add(name, typ, body.TTL, body.Records...) }
	case set != nil && command == "change_ttl":
		action.apply = func() { set.TTL = body.TTL }
	case set != nil && command == "remove_records":
		valid = valid && len(body.Records) > 0 && !slices.ContainsFunc(body.Records, func(record hetznerRecord) bool { return !stored(record) })
		action.apply = func() {
			set.Records = slices.DeleteFunc(set.Records, func(record hetznerRecord) bool { return slices.Contains(body.Records, record) })
			h.sets = slices.DeleteFunc(h.sets, func(s *hetznerSet) bool { return len(s.Records) == 0 })
		}
	default:
		hetznerError(w, http.StatusNotFound, "not_found", "no such RRSet or action")
		return
	}
	if !valid {
		hetznerError(w, http.StatusUnprocessableEntity, "invalid_input", "invalid records or TTL")
		return
	}
	if h.failAction {
		action.apply = nil
	}
	h.actions = append(h.actions, action)
	reply(w, http.StatusCreated, object{"action": action})
}

func (h *Hetzner) listActions(w http.ResponseWriter, r *http.Request) {
	var found []*hetznerAction
	for _, a := range h.actions {
		if !slices.Contains(r.URL.Query()["id"], strconv.Itoa(a.ID)) {
			continue
		}

		a.polls--
		if a.polls == 0 && a.apply != nil {
			a.Status = "success"
			a.apply()
		} else if a.polls == 0 {
			a.Status = "error"
			a.Error = object{"code": "action_failed", "message": "the action failed"}
		}
		found = append(found, a)
	}
	hetznerList(w, r, "actions", found)
}
