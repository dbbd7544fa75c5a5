package websession

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"net/http"
	"slices"
	"time"
)

// LinkLifetime is how long a link can be used.
const LinkLifetime = 5 * time.Minute

// maxPerOwner limits the unused links, and separately the sessions, of one owner. A new one
// replaces the owner's oldest.
const maxPerOwner = 32

// A digest is the hash of a secret. Comparing digests reveals nothing through timing.
type digest [sha256.Size]byte

func hash(secret string) digest { return sha256.Sum256([]byte(secret)) }

// A grant is an unused link or a session.
type grant struct {
	key       digest
	owner     string
	transport http.RoundTripper
	created   time.Time
	ctx       context.Context
	cancel    context.CancelFunc

	cookie   digest
	active   int // requests in progress
	lastUsed time.Time
}

// NewLink returns the path of a link that starts one session. The session sends its requests
// through transport, which must set the scheme, the host and the credential.
//
// The ticket is in the fragment, which browsers do not send. Link previews cannot use it up, and it
// appears in no log.
func (g *Gate) NewLink(owner string, transport http.RoundTripper) string {
	ticket := rand.Text()
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.tickets == nil {
		g.tickets = map[digest]*grant{}
		g.sessions = map[digest]*grant{}
	}
	g.add(g.tickets, &grant{key: hash(ticket), owner: owner, transport: transport}, LinkLifetime)
	return PathBrowser + "signin#" + ticket
}

// add stores a grant until it ends. The caller holds g.mu.
func (g *Gate) add(to map[digest]*grant, s *grant, lifetime time.Duration) {
	var own []*grant
	for _, other := range to {
		if other.owner == s.owner {
			own = append(own, other)
		}
	}
	if len(own) >= maxPerOwner {
		g.remove(slices.MinFunc(own, func(a, b *grant) int { return a.created.Compare(b.created) }))
	}
	s.created = time.Now()
	s.lastUsed = time.Now()
	if lifetime > 0 {
		s.ctx, s.cancel = context.WithTimeout(context.Background(), lifetime)
	} else {
		s.ctx, s.cancel = context.WithCancel(context.Background())
	}
	context.AfterFunc(s.ctx, func() { g.end(s) })
	to[s.key] = s
}

// end deletes a grant and cancels its requests.
func (g *Gate) end(s *grant) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.remove(s)
}

func (g *Gate) remove(s *grant) {
	delete(g.tickets, s.key)
	delete(g.sessions, s.key)
	s.cancel()
}

// redeem exchanges a ticket for the path segment and the cookie value of a new session.
func (g *Gate) redeem(ticket string) (id, secret string, ok bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	t := g.tickets[hash(ticket)]
	if t == nil {
		return "", "", false
	}
	g.remove(t)
	id, secret = rand.Text(), rand.Text()
	g.add(g.sessions, &grant{key: hash(id), cookie: hash(secret), owner: t.owner, transport: t.transport}, g.MaxAge)
	return id, secret, true
}

// acquire returns the session of a request, or nil. Any of the cookies may match, because an
// application on another port can set cookies of the same name.
func (g *Gate) acquire(id string, cookies []*http.Cookie) *grant {
	g.mu.Lock()
	defer g.mu.Unlock()
	s := g.sessions[hash(id)]
	if s == nil || !slices.ContainsFunc(cookies, func(c *http.Cookie) bool { return hash(c.Value) == s.cookie }) {
		return nil
	}
	if g.MaxIdle > 0 && s.active == 0 && time.Since(s.lastUsed) > g.MaxIdle {
		g.remove(s)
		return nil
	}
	s.active++
	return s
}

func (g *Gate) release(s *grant) {
	g.mu.Lock()
	defer g.mu.Unlock()
	s.active--
	s.lastUsed = time.Now()
}
