package client

import (
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"encoding/pem"
	"os"
	"path/filepath"
	"slices"

	"github.com/skein-dev/skein/internal/protocol/apiservers"
	"github.com/skein-dev/skein/internal/storage/atomicfile"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// knownServers is what the CLI remembers about a context between commands. It is cached apart from
// the contexts file, so that a command never rewrites the tokens. Every server must prove that it
// belongs to the cluster, so an outdated cache costs only time.
type knownServers struct {
	Last    string   `json:"last,omitempty"` // the HOST:PORT that worked last
	Learned []string `json:"learned,omitempty"`
}

// knownPath returns the cache file of a context, or "" if the user has no cache directory.
func knownPath(c *skeinv1.ClientContext) string {
	dir, err := os.UserCacheDir()
	if err != nil {
		return ""
	}
	pin, _ := ParseCAPin(c.GetToken())
	if block, _ := pem.Decode([]byte(c.GetCaPem())); block != nil {
		pin = sha256.Sum256(block.Bytes)
	}
	sum := sha256.Sum256(append(pin[:], c.GetServer()...))
	return filepath.Join(dir, "skein", "servers", hex.EncodeToString(sum[:16])+".json")
}

// loadKnown reads a cache file. A missing or damaged file is treated as empty.
func loadKnown(path string) knownServers {
	var k knownServers
	if data, err := os.ReadFile(path); err != nil || json.Unmarshal(data, &k) != nil {
		return knownServers{}
	}
	k.Learned = usable(k.Learned)
	return k
}

// usable returns the addresses that this computer may dial.
func usable(addresses []string) []string {
	return slices.DeleteFunc(apiservers.Clean(addresses), isLoopback)
}

// save replaces a cache file. A failure is ignored, because the command itself is not affected and
// "skein ctx show" reveals what is known.
func (k knownServers) save(path string) {
	if path == "" || os.MkdirAll(filepath.Dir(path), 0o700) != nil {
		return
	}
	_ = atomicfile.ReplaceShared(path, func(f *os.File) error { return json.NewEncoder(f).Encode(k) })
}

// Fallbacks returns the other addresses that a context has learned.
func Fallbacks(c *skeinv1.ClientContext) []string {
	return slices.DeleteFunc(loadKnown(knownPath(c)).Learned, func(address string) bool { return "https://"+address == c.GetServer() })
}

// Forget deletes the addresses that a context has learned.
func Forget(c *skeinv1.ClientContext) {
	_ = os.Remove(knownPath(c)) // most likely it does not exist
}
