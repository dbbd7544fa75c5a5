package router

import (
	"cmp"
	"context"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"strings"
	"sync/atomic"

	"github.com/skein-dev/skein/internal/network/passwords"
	"github.com/skein-dev/skein/internal/network/route"
)

var errAuthBusy = errors.New("too many passwords are waiting to be checked")

// A userSet holds the password hashes of one version of a Secret.
type userSet struct {
	users map[string]*user
	decoy *user // checked for unknown users, so that they take about as long as known ones
	salt  string
	// turn lets only one request per userSet wait for Server.hashing. An attacker who guesses
	// passwords on one site then delays a login to another site by at most one hash.
	turn   chan struct{}
	queued atomic.Int32
}

type user struct {
	hash passwords.Hash
	// accepted is a fast hash of the last correct password. It avoids the slow hash on repeated
	// requests, since browsers send the password with every one.
	accepted atomic.Pointer[[sha256.Size]byte]
}

func newUserSet(log *slog.Logger, hashes map[string][]byte) *userSet {
	set := &userSet{users: map[string]*user{}, salt: rand.Text(), turn: make(chan struct{}, 1)}
	for name, text := range hashes {
		hash, err := passwords.ParseHash(text)
		if err != nil {
			log.Warn("ignoring user with an unusable password hash", "user", name, "err", err)
			continue
		}
		set.decoy = &user{hash: hash}
		set.users[name] = set.decoy
	}
	return set
}

func (set *userSet) check(ctx context.Context, hashing chan struct{}, name, password string) (bool, error) {
	u, known := set.users[name]
	u = cmp.Or(u, set.decoy)
	sum := sha256.Sum256([]byte(set.salt + password))
	cached := func() bool {
		accepted := u.accepted.Load()
		return known && accepted != nil && hmac.Equal(accepted[:], sum[:])
	}
	if cached() {
		return true, nil
	}
	defer set.queued.Add(-1)
	if set.queued.Add(1) > maxAuthQueue {
		return false, errAuthBusy
	}
	ctx, cancel := context.WithTimeout(ctx, authTimeout)
	defer cancel()
	for _, semaphore := range []chan struct{}{set.turn, hashing} {
		select {
		case semaphore <- struct{}{}:
			defer func() { <-semaphore }()
		case <-ctx.Done():
			return false, errAuthBusy
		}
		if cached() {
			return true, nil
		}
	}
	if !u.hash.MatchesPassword(password) || !known {
		return false, nil
	}
	u.accepted.Store(&sum)
	return true, nil
}

var realmEscaper = strings.NewReplacer(`\`, `\\`, `"`, `\"`)

// authenticate reports whether the request has valid credentials. If it does not, authenticate
// writes the response.
func (x *exchange) authenticate(a *route.BasicAuth) bool {
	x.server.mu.RLock()
	sec := x.server.secrets[a.Secret]
	x.server.mu.RUnlock()
	var set *userSet
	if sec != nil && a.Map {
		set = sec.userMap()
	} else if sec != nil {
		set = sec.htpasswd()
	}
	if set == nil || len(set.users) == 0 {
		x.failure = fmt.Errorf("basic authentication: Secret %s is missing or has no usable password hash", a.Secret)
		x.refuse(http.StatusServiceUnavailable)
		return false
	}
	if name, password, ok := x.in.BasicAuth(); ok && len(password) <= maxPasswordBytes {
		// Ignore cancellation, because the request's context is also canceled when the client
		// half-closes the connection.
		ok, err := set.check(context.WithoutCancel(x.in.Context()), x.server.hashing, name, password)
		if err != nil {
			x.Header().Set("Retry-After", "1")
			x.refuse(http.StatusTooManyRequests)
		}
		if ok || err != nil {
			return ok
		}
	}
	x.Header()["WWW-Authenticate"] = []string{`Basic realm="` + realmEscaper.Replace(cmp.Or(a.Realm, "Authentication required")) + `"`}
	x.refuse(http.StatusUnauthorized)
	return false
}
