package agenttest

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"path"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"filippo.io/age"
	"github.com/johannesboyne/gofakes3"
	"github.com/johannesboyne/gofakes3/backend/s3mem"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const (
	bucketName     = "backups"
	bucketEndpoint = "http://s3.invalid"
	bucketRegion   = "us-east-1"
	// bucketLatency is the delay before and after each request. The delay allows a fault to occur
	// between two requests.
	bucketLatency = 2 * time.Millisecond

	backupAnnotations = `skein.dev/backup: "* * * * *", skein.dev/backup-verify: "* * * * *", skein.dev/backup-to: "s3://` + bucketName + `"`
)

// A bucket is an in-memory S3 store.
type bucket struct {
	handler http.Handler
	writes  atomic.Int64
	keys    []*age.X25519Identity // the last key encrypts new backups; empty means no encryption

	mu      sync.Mutex
	objects *s3mem.Backend
	clock   bucketClock
}

// A bucketClock provides the modification times of objects. It returns the virtual time unless
// fixed is set.
type bucketClock struct{ fixed time.Time }

func (c *bucketClock) Now() time.Time {
	if c.fixed.IsZero() {
		return time.Now().UTC()
	}
	return c.fixed
}

func (c *bucketClock) Since(t time.Time) time.Duration { return c.Now().Sub(t) }

func newBucket(t testing.TB) *bucket {
	b := &bucket{}
	b.objects = s3mem.New(s3mem.WithTimeSource(&b.clock))
	if err := b.objects.CreateBucket(bucketName); err != nil {
		t.Fatal(err)
	}
	b.handler = gofakes3.New(b.objects, gofakes3.WithLogger(gofakes3.DiscardLog())).Server()
	return b
}

func claimPrefix(claim string) string { return "default/" + claim + "/" }

// target returns the location of a claim's backups, with keys that decrypt them.
func target(claim string, keys []*age.X25519Identity) *skeinv1.BackupTarget {
	t := &skeinv1.BackupTarget{
		Endpoint: bucketEndpoint, Region: bucketRegion, Bucket: bucketName, Prefix: claimPrefix(claim), AccessKey: "key", SecretKey: "secret",
	}
	for _, key := range keys {
		t.Identity += key.String() + "\n"
	}
	return t
}

// currentKey returns the key that encrypts new backups, or an empty slice if there is none.
func (b *bucket) currentKey() []*age.X25519Identity { return b.keys[max(0, len(b.keys)-1):] }

// secret returns the manifest of the Secret that claims use for the bucket.
func (b *bucket) secret() []byte {
	t := target("", b.keys)
	recipient := ""
	for _, key := range b.currentKey() {
		recipient = key.Recipient().String()
	}
	return fmt.Appendf(nil, `apiVersion: v1
kind: Secret
metadata: {name: volume-backup}
stringData: {AWS_ENDPOINT_URL: %q, AWS_REGION: %q, AWS_ACCESS_KEY_ID: %q, AWS_SECRET_ACCESS_KEY: %q, AGE_RECIPIENTS: %q, AGE_IDENTITY: %q}
`, t.GetEndpoint(), t.GetRegion(), t.GetAccessKey(), t.GetSecretKey(), recipient, t.GetIdentity())
}

// A bucketClient sends requests to a bucket without a socket.
type bucketClient struct {
	bucket *bucket
	alive  func() error // blocks while the agent is paused, and fails once it is dead
}

func (c bucketClient) RoundTrip(req *http.Request) (*http.Response, error) {
	in := req.Clone(req.Context())
	if in.Body == nil {
		in.Body = http.NoBody
	}
	defer in.Body.Close()
	in.Header.Set("Content-Length", strconv.FormatInt(req.ContentLength, 10))
	time.Sleep(bucketLatency)
	if err := c.alive(); err != nil {
		return nil, err
	}
	if err := req.Context().Err(); err != nil {
		return nil, err
	}
	out := httptest.NewRecorder()
	c.bucket.mu.Lock()
	c.bucket.handler.ServeHTTP(out, in)
	c.bucket.mu.Unlock()
	if req.Method == http.MethodPut {
		c.bucket.writes.Add(1)
	}
	time.Sleep(bucketLatency)
	res := out.Result()
	res.Request = req
	return res, nil
}

// A damage is a way to destroy a backup.
type damage string

const (
	truncated   damage = "truncate"
	overwritten damage = "flip a byte of"
	bitRot      damage = "silently flip a byte of" // keeps the modification time
	dataDeleted damage = "delete the data of"
	allDeleted  damage = "delete all objects of"
)

// damage corrupts or deletes the list of blocks of the claim's backup with the given ID, or else the
// largest pack that the backup needs. position, in [0, 1), is the relative offset of the damage.
func (b *bucket) damage(claim, volume, id string, inPack bool, kind damage, position float64) error {
	b.mu.Lock()
	defer b.mu.Unlock()

	store := claimPrefix(claim) + volume + "/"
	victim, siblings, err := b.find(store+id, "/volumes-1.list.zst.age")
	if err == nil && inPack {
		victim, siblings, err = b.findPack(store, path.Dir(victim.Key))
	}
	if err != nil {
		return err
	}

	if kind == dataDeleted || kind == allDeleted {
		for _, o := range siblings {
			if o != victim && kind != allDeleted {
				continue
			}
			if _, err := b.objects.DeleteObject(bucketName, o.Key); err != nil {
				return err
			}
		}
		return nil
	}

	data, metadata, err := b.read(victim.Key)
	if err != nil {
		return err
	}

	at := int(position * float64(len(data)))
	if kind == truncated {
		data = data[:at]
	} else {
		data[at] ^= 0xff
	}
	if kind == bitRot {
		b.clock.fixed = victim.LastModified.Time
		defer func() { b.clock.fixed = time.Time{} }()
	}
	_, err = b.objects.PutObject(bucketName, victim.Key, metadata, bytes.NewReader(data), int64(len(data)), nil)
	return err
}

// find returns the objects with a prefix, and the first of them with a suffix.
func (b *bucket) find(prefix, suffix string) (match *gofakes3.Content, all []*gofakes3.Content, _ error) {
	list, err := b.objects.ListBucket(bucketName, &gofakes3.Prefix{HasPrefix: true, Prefix: prefix}, gofakes3.ListBucketPage{})
	if err != nil {
		return nil, nil, err
	}

	i := slices.IndexFunc(list.Contents, func(o *gofakes3.Content) bool { return strings.HasSuffix(o.Key, suffix) })
	if i < 0 {
		return nil, nil, fmt.Errorf("no object matches %s*%s", prefix, suffix)
	}
	return list.Contents[i], list.Contents, nil
}

// findPack is like find for the largest pack that the backup in a directory needs.
func (b *bucket) findPack(store, dir string) (pack *gofakes3.Content, withIndex []*gofakes3.Content, _ error) {
	list, _, err := b.read(dir + "/packs.txt")
	if err != nil {
		return nil, nil, err
	}

	largest := ""
	largestSize := 0
	for line := range strings.Lines(string(list)) {
		var name string
		var size int
		if _, err := fmt.Sscan(line, &name, &size); err != nil {
			return nil, nil, err
		}
		if size > largestSize {
			largest = name
			largestSize = size
		}
	}

	pack, _, err = b.find(store+"packs/", largest+".age")
	if err != nil {
		return nil, nil, err
	}
	return b.find(strings.TrimSuffix(pack.Key, "age"), ".age")
}

func (b *bucket) read(key string) (data []byte, metadata map[string]string, _ error) {
	object, err := b.objects.GetObject(bucketName, key, nil)
	if err != nil {
		return nil, nil, err
	}
	defer object.Contents.Close()

	data, err = io.ReadAll(object.Contents)
	return data, object.Metadata, err
}
