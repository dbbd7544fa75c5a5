package router

import (
	"errors"
	"reflect"
	"regexp"

	"github.com/skein-dev/skein/internal/network/route"
)

// A host is a compiled Host.
type host struct {
	config  *Host
	matcher *route.Matcher
	rules   []rule
	// counters is carried over to the host's next version. The zero key counts unmatched requests.
	counters map[routeKey]*counters
}

type rule struct {
	*route.Rule
	split
	groups *regexp.Regexp // set for a Regexp rule with a Rewrite
	auth   *forwardAuth   // set for a rule with ForwardAuth
}

func (r *rule) restricted() bool {
	return r.Options.Authenticates() || len(r.Options.AllowFrom) > 0 || len(r.Options.DenyFrom) > 0 || r.Problem != ""
}

// Apply changes the configuration, in time proportional to the size of u. It does not affect
// requests in progress, except for those on endpoints that are Down. An unusable entry is logged
// and affects only the hosts that use it. The caller must not modify u afterward.
func (s *Server) Apply(u *Update) error {
	if u == nil {
		return errors.New("apply router configuration: no update")
	}
	s.applyMu.Lock()
	defer s.applyMu.Unlock()
	hosts := compile(s.hosts, u.Hosts, u.Reset, s.compileHost)
	secrets := compile(s.secrets, u.Secrets, u.Reset, s.compileSecret)
	challenges := compile(s.challenges, u.Challenges, u.Reset, compileChallenge)
	backends := compile(s.backends, u.Backends, u.Reset, func(key string, _ *Backend, old *backend) *backend {
		if old != nil {
			return old
		}
		return newBackend(s, key)
	})
	var deleted []*backend
	for key, b := range backends {
		if b != nil {
			b.update(u.Backends[key])
		} else if old := s.backends[key]; old != nil {
			deleted = append(deleted, old)
		}
	}

	s.mu.Lock()
	if u.Settings != nil {
		s.settings.Store(u.Settings)
	}
	store(s.hosts, hosts)
	store(s.secrets, secrets)
	store(s.challenges, challenges)
	store(s.backends, backends)
	s.mu.Unlock()

	for _, b := range deleted {
		b.remove()
	}
	return nil
}

// compile converts the entries of update with f, and returns the changes to apply to current. A nil
// value means that the entry is deleted.
func compile[In, Out any](current map[string]*Out, update map[string]*In, reset bool, f func(string, *In, *Out) *Out) map[string]*Out {
	changes := make(map[string]*Out, len(update))
	if reset {
		for key := range current {
			changes[key] = nil
		}
	}
	for key, in := range update {
		changes[key] = nil
		if in != nil {
			changes[key] = f(key, in, current[key])
		}
	}
	return changes
}

func store[T any](current, changes map[string]*T) {
	for key, v := range changes {
		if v == nil {
			delete(current, key)
		} else {
			current[key] = v
		}
	}
}

func (s *Server) compileHost(name string, config *Host, old *host) *host {
	if old != nil && reflect.DeepEqual(old.config, config) {
		return old
	}
	h := &host{config: config, matcher: route.NewMatcher(config.Rules), counters: map[routeKey]*counters{}}
	countersFor := func(key routeKey) *counters {
		if h.counters[key] == nil && old != nil {
			h.counters[key] = old.counters[key]
		}
		if h.counters[key] == nil {
			h.counters[key] = new(counters)
		}
		return h.counters[key]
	}
	if name != route.AnyHost { // AnyHost's unmatched requests count as requests for unknown hosts
		countersFor(routeKey{})
	}
	h.rules = make([]rule, len(config.Rules))
	for i := range config.Rules {
		r := &config.Rules[i]
		h.rules[i].Rule = r
		h.rules[i].init(r, countersFor)
		if r.Options.ForwardAuth != nil {
			h.rules[i].auth = compileForwardAuth(r.Options.ForwardAuth)
		}
		if r.Type == route.Regexp && r.Options.Rewrite != "" {
			h.rules[i].groups, _ = route.Compile(r.Path) // the matcher never selects an invalid rule
		}
	}
	return h
}
