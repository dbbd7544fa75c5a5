package registry

import (
	"bytes"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"path"
	"slices"
	"strings"
	"sync"
	"time"
)

// Keys holds registry credentials in Docker's format. Printing a Keys never reveals the
// credentials, and marshaling it to JSON fails.
type Keys struct {
	entries []entry           // most specific first
	helpers map[string]string // credential helper by host
	store   string            // default credential helper
}

// entry is a credential with the location that it applies to.
type entry struct {
	host, path string // "registry.example:5000", "team/web"; host may contain *
	credential
}

// credential authenticates to a registry. The zero value is anonymous.
type credential struct {
	text          func() (user, secret string) // a function, so that fmt cannot print it
	isBearerToken bool                         // the secret is a bearer token to send as is
}

func newCredential(user, secret string) credential {
	return credential{text: func() (string, string) { return user, secret }}
}

// reveal returns the user and secret. A secret without a user is an identity token, which is
// exchanged for bearer tokens.
func (c credential) reveal() (user, secret string) {
	if c.text == nil {
		return "", ""
	}
	return c.text()
}

func (c credential) equal(d credential) bool {
	u1, s1 := c.reveal()
	u2, s2 := d.reveal()
	return u1 == u2 && s1 == s2 && c.isBearerToken == d.isBearerToken
}

// String returns a placeholder, so that secrets are never printed.
func (Keys) String() string { return "credentials" }

// GoString returns a placeholder, like String.
func (Keys) GoString() string { return "registry.Keys{}" }

// MarshalJSON always returns an error.
func (Keys) MarshalJSON() ([]byte, error) {
	return nil, errors.New("credentials cannot be marshaled to JSON")
}

// maxKeys is the maximum size in bytes of a credentials file or Secret.
const maxKeys = 1 << 20

// login is one entry of "auths" in Docker's configuration.
type login struct {
	Auth          string `json:"auth"` // base64 of user:password
	Username      string `json:"username"`
	Password      string `json:"password"`
	IdentityToken string `json:"identitytoken"`
	RegistryToken string `json:"registrytoken"`
}

// ParseKeys parses Docker's config.json, which is also the format of a
// kubernetes.io/dockerconfigjson Secret. A document without "auths" is parsed as the older
// kubernetes.io/dockercfg. Errors never include secrets.
func ParseKeys(data []byte) (Keys, error) {
	var k Keys
	if len(data) > maxKeys {
		return k, fmt.Errorf("credentials are larger than %d bytes", maxKeys)
	}
	var doc struct {
		Auths       map[string]login  `json:"auths"`
		CredHelpers map[string]string `json:"credHelpers"`
		CredsStore  string            `json:"credsStore"`
	}
	var shape map[string]json.RawMessage
	if json.Unmarshal(data, &shape) != nil || json.Unmarshal(data, &doc) != nil {
		return k, errors.New("credentials are not valid Docker config JSON")
	}
	if shape["auths"] == nil && shape["credHelpers"] == nil && shape["credsStore"] == nil {
		if json.Unmarshal(data, &doc.Auths) != nil {
			doc.Auths = nil // the document holds only other settings
		}
	}
	for _, server := range slices.Sorted(maps.Keys(doc.Auths)) {
		e, err := doc.Auths[server].entry()
		if err != nil {
			return k, fmt.Errorf("credentials for %.100q: %w", server, err)
		}
		e.host, e.path = location(server)
		if _, secret := e.reveal(); secret != "" {
			k.entries = append(k.entries, e)
		}
	}
	slices.SortStableFunc(k.entries, func(a, b entry) int { return len(b.host+b.path) - len(a.host+a.path) })
	k.helpers = map[string]string{}
	k.store = doc.CredsStore
	for server, helper := range doc.CredHelpers {
		host, _ := location(server)
		k.helpers[host] = helper
	}
	return k, nil
}

// WithoutHelpers returns the credentials without their credential helpers. Use it for credentials
// that users supply, because only the host's administrator may choose which programs run on the
// host.
func (k Keys) WithoutHelpers() Keys { return Keys{entries: k.entries} }

func (a login) entry() (entry, error) {
	user := a.Username
	secret := a.Password
	if user == "" && a.Auth != "" {
		text, err := base64.StdEncoding.DecodeString(a.Auth)
		if err != nil {
			return entry{}, errors.New("auth is not base64")
		}
		var ok bool
		if user, secret, ok = strings.Cut(string(bytes.TrimRight(text, "\x00")), ":"); !ok {
			return entry{}, errors.New("auth is not user:password")
		}
	}
	switch {
	case a.IdentityToken != "":
		return entry{credential: newCredential("", a.IdentityToken)}, nil
	case a.RegistryToken != "":
		c := newCredential("", a.RegistryToken)
		c.isBearerToken = true
		return entry{credential: c}, nil
	}
	return entry{credential: newCredential(user, secret)}, nil
}

// location splits "https://registry.example:5000/team" into host and path. It normalizes the
// various names of Docker Hub.
func location(server string) (host, repoPath string) {
	if _, rest, ok := strings.Cut(server, "://"); ok {
		server = rest
	}
	host, repoPath, _ = strings.Cut(server, "/")
	host = normalizeHost(strings.ToLower(host))
	repoPath = strings.Trim(repoPath, "/")
	if repoPath == "v1" || repoPath == "v2" {
		repoPath = ""
	}
	return host, repoPath
}

func normalizeHost(host string) string {
	switch host {
	case "index.docker.io", "registry-1.docker.io", "registry.hub.docker.com":
		return "docker.io"
	}
	return host
}

// matches reports whether an entry applies to a repository, by the rules that Kubernetes documents:
// * matches within one label of the host, and the path must be the repository or one of its
// parents.
func (e *entry) matches(host, repository string) bool {
	pattern, labels := strings.Split(e.host, "."), strings.Split(host, ".")
	if len(pattern) != len(labels) {
		return false
	}
	for i := range pattern {
		if ok, err := path.Match(pattern[i], labels[i]); !ok || err != nil {
			return false
		}
	}
	return e.path == "" || e.path == repository || strings.HasPrefix(repository, e.path+"/")
}

// find returns the credentials for a repository in the order to try them: earlier documents first,
// and within a document the most specific first. If a helper fails, find returns its error together
// with the other credentials.
func find(ctx context.Context, all []Keys, host, repository string) ([]credential, error) {
	host = normalizeHost(strings.ToLower(host))
	var out []credential
	var errs []error
	add := func(c credential) {
		if !slices.ContainsFunc(out, c.equal) {
			out = append(out, c)
		}
	}
	for _, k := range all {
		for i := range k.entries {
			if e := &k.entries[i]; e.matches(host, repository) {
				add(e.credential)
			}
		}
		helper := k.helpers[host]
		if helper == "" {
			helper = k.store
		}
		if helper == "" {
			continue
		}
		user, secret, err := runHelper(ctx, helper, host)
		if err != nil {
			errs = append(errs, err)
		} else if secret != "" {
			add(newCredential(user, secret))
		}
	}
	return out, errors.Join(errs...)
}

const (
	helperTimeout   = 10 * time.Second
	maxHelperOutput = 64 << 10
)

// runHelper runs docker-credential-NAME, following Docker's credential helper protocol. It is not
// an error if the helper has no credentials for host.
func runHelper(ctx context.Context, name, host string) (user, secret string, err error) {
	if strings.ContainsAny(name, "/\x00") {
		return "", "", fmt.Errorf("invalid credential helper name %.100q", name)
	}
	if host == "docker.io" {
		host = "https://index.docker.io/v1/"
	}
	ctx, cancel := context.WithTimeout(ctx, helperTimeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, "docker-credential-"+name, "get")
	cmd.Stdin = strings.NewReader(host)
	cmd.WaitDelay = time.Second
	out := &limitedBuffer{}
	cmd.Stdout = out
	if err := cmd.Run(); err != nil {
		if strings.Contains(out.String(), "credentials not found") {
			return "", "", nil
		}
		return "", "", fmt.Errorf("credential helper %s: %w", name, err)
	}
	var result struct{ Username, Secret string }
	if json.Unmarshal(out.Bytes(), &result) != nil {
		return "", "", fmt.Errorf("credential helper %s: output is not JSON", name)
	}
	if result.Username == "<token>" {
		result.Username = ""
	}
	return result.Username, result.Secret, nil
}

// limitedBuffer keeps the first maxHelperOutput bytes.
type limitedBuffer struct{ bytes.Buffer }

func (b *limitedBuffer) Write(p []byte) (int, error) {
	b.Buffer.Write(p[:min(len(p), maxHelperOutput-b.Len())])
	return len(p), nil
}

// File is a Docker config.json that is reloaded when it changes.
type File struct {
	path string

	mu      sync.Mutex
	modTime time.Time
	size    int64
	keys    Keys
}

// NewFile returns a File for path, which need not exist.
func NewFile(path string) *File { return &File{path: path} }

func (f *File) load() (Keys, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	info, err := os.Stat(f.path)
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, fs.ErrPermission) {
		return Keys{}, nil
	}
	if err != nil {
		return Keys{}, err
	}
	if info.ModTime().Equal(f.modTime) && info.Size() == f.size {
		return f.keys, nil
	}
	data, err := os.ReadFile(f.path)
	if err != nil {
		return Keys{}, err
	}
	keys, err := ParseKeys(data)
	if err != nil {
		return Keys{}, fmt.Errorf("%s: %w", f.path, err)
	}
	f.modTime = info.ModTime()
	f.size = info.Size()
	f.keys = keys
	return keys, nil
}
