package router

import (
	"encoding/base64"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"

	"golang.org/x/crypto/bcrypt"

	"github.com/skein-dev/skein/internal/network/passwords"
	"github.com/skein-dev/skein/internal/network/route"
)

// These are hashes of "secret", generated with openssl.
const (
	apr1Hash   = "$apr1$abcdefgh$h9FWgUz3n9YxylKLlR5SQ/"
	sha512Hash = "$6$abcdefgh$ltjgWl6579NluT/Vi1nwEvcil.G5Nbc4NiXZaNGStk8PSwGfQv72N2CKPPrVACtLtip/cZ/1GM/O6IND4WQhG."
	sha1Hash   = "{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ="
)

func login(credentials string) string {
	return "Authorization: Basic " + base64.StdEncoding.EncodeToString([]byte(credentials))
}

func TestBasicAuth(t *testing.T) {
	t.Parallel()
	f := newFixture(t, Config{})
	pod := f.pod(echo("a"))
	setSecret := func(key, value string) {
		f.apply(Update{Secrets: map[string]*Secret{"ns/users": {Data: map[string][]byte{key: []byte(value)}}}})
	}
	f.expose(route.Options{BasicAuth: &route.BasicAuth{Secret: "ns/users", Realm: `a "b"`}}, pod)
	f.want(f.get("/", login("a:secret")), 503)

	hash := string(must(bcrypt.GenerateFromPassword([]byte("secret"), bcrypt.MinCost)))
	setSecret("auth", strings.Join([]string{
		"a:" + hash, "b:" + apr1Hash + ":comment", "c:" + sha512Hash, "d:" + sha1Hash, "e:{PLAIN}secret", "#f:" + hash, "junk", "empty:",
		"des:abcdefghijklm", "slow:" + strings.Replace(hash, "$04$", "$31$", 1), "rounds:$6$rounds=999999999$salt$hash",
	}, "\r\n"))
	f.want(f.get("/"), 401, `Www-Authenticate: Basic realm="a \"b\""`)
	if n := f.Stats().Backends[web].Requests; n != 0 {
		t.Errorf("backend counted %d requests, want refused requests not to count", n)
	}
	for _, name := range []string{"a", "a", "b", "c", "d", "e"} {
		f.want(f.get("/", login(name+":secret")), 200, "Got-Authorization: ")
		f.want(f.get("/", login(name+":wrong")), 401)
	}
	for _, credentials := range []string{"#f:secret", "unknown:secret", "empty:", "des:abcdefghijklm", "slow:secret", "rounds:secret"} {
		f.want(f.get("/", login(credentials)), 401)
	}
	setSecret("auth", "a:{PLAIN}new")
	f.want(f.get("/", login("a:secret")), 401)

	setSecret("alice", apr1Hash+"\n")
	f.want(f.get("/", login("alice:secret")), 503)
	f.expose(route.Options{BasicAuth: &route.BasicAuth{Secret: "ns/users", Map: true}}, pod)
	f.want(f.get("/", login("alice:secret")), 200)
	f.apply(Update{Secrets: map[string]*Secret{"ns/users": nil}})
	f.want(f.get("/", login("alice:secret")), 503)
}

func TestHashingIsBounded(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		set := newUserSet(slog.New(slog.DiscardHandler), passwords.Split([]byte("a:"+sha1Hash)))
		hashing := make(chan struct{}, 1)
		set.check(t.Context(), hashing, "a", "secret")
		hashing <- struct{}{}
		results := make(chan error, maxAuthQueue+1)
		for range cap(results) {
			go func() {
				_, err := set.check(t.Context(), hashing, "a", "guess")
				results <- err
			}()
		}

		synctest.Wait()
		if len(results) != 1 {
			t.Errorf("%d guesses were refused immediately, want 1", len(results))
		}
		if ok, err := set.check(t.Context(), hashing, "a", "secret"); !ok {
			t.Errorf("a logged-in user was refused: %v", err)
		}
		for range cap(results) {
			if err := <-results; !errors.Is(err, errAuthBusy) {
				t.Errorf("check of a queued guess = %v, want %v", err, errAuthBusy)
			}
		}
	})
}

func FuzzHtpasswd(f *testing.F) {
	f.Add("a:" + apr1Hash + "\nb:" + sha512Hash + "\n#c\n:\nd:{SSHA}AAAA\ne:$5$rounds=1000$s$h")
	f.Fuzz(func(t *testing.T, file string) {
		if strings.Contains(file, "PLAIN") {
			return
		}
		for name, u := range newUserSet(slog.New(slog.DiscardHandler), passwords.Split([]byte(file))).users {
			if u.hash.MatchesPassword("not in the corpus") {
				t.Errorf("user %q accepts an arbitrary password", name)
			}
		}
	})
}
