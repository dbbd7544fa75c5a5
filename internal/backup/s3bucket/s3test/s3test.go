// Package s3test starts real S3 servers on loopback, and a proxy that injects faults. Only tests
// import it.
package s3test

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"
)

// The server accepts these credentials.
const (
	AccessKey = "key"
	SecretKey = "secret-key" // MinIO requires eight characters
	Region    = "us-east-1"
)

// A Server is a running S3 server.
type Server struct {
	URL    string
	Client *minio.Client
}

// Start starts SeaweedFS, which stops when the test ends. The test fails if weed is not on PATH.
func Start(t *testing.T) *Server {
	t.Helper()
	weed, err := exec.LookPath("weed")
	if err != nil {
		t.Fatalf("weed, from the conda-forge package seaweedfs, is required: %v", err)
	}
	dir := t.TempDir()
	config := fmt.Sprintf(`{"identities": [{"name": "test", "actions": ["Admin", "Read", "Write", "List"], "credentials": [{"accessKey": %q, "secretKey": %q}]}]}`, AccessKey, SecretKey)
	if err := os.WriteFile(filepath.Join(dir, "s3.json"), []byte(config), 0o600); err != nil {
		t.Fatal(err)
	}
	args := []string{
		"-logtostderr", "server", "-dir=.", "-ip=127.0.0.1", "-master.telemetry=false", "-master.volumeSizeLimitMB=256", "-volume.max=128",
		"-filer", "-filer.localSocket=filer.sock", "-s3", "-s3.localSocket=s3.sock", "-s3.config=s3.json", "-s3.port.iceberg=0",
	}
	ports := freePorts(t, 8)
	for i, service := range []string{"s3", "master", "volume", "filer"} {
		args = append(args, "-"+service+".port="+ports[2*i], "-"+service+".port.grpc="+ports[2*i+1])
	}
	cmd := exec.CommandContext(t.Context(), weed, args...)
	cmd.Dir = dir
	return run(t, cmd, net.JoinHostPort("127.0.0.1", ports[0]))
}

// StartMinIO is like Start, but starts MinIO.
func StartMinIO(t *testing.T) *Server {
	t.Helper()
	program, err := exec.LookPath("minio")
	if err != nil {
		t.Fatalf("minio, from the conda-forge package minio-server, is required: %v", err)
	}
	dir := t.TempDir()
	address := net.JoinHostPort("127.0.0.1", freePorts(t, 1)[0])
	cmd := exec.CommandContext(t.Context(), program, "server", "--address", address, filepath.Join(dir, "data"))
	cmd.Env = []string{"HOME=" + dir, "MINIO_ROOT_USER=" + AccessKey, "MINIO_ROOT_PASSWORD=" + SecretKey, "MINIO_BROWSER=off", "MINIO_UPDATE=off"}
	return run(t, cmd, address)
}

// run starts a server and waits until it accepts writes at address.
func run(t *testing.T, cmd *exec.Cmd, address string) *Server {
	t.Helper()
	var output strings.Builder
	cmd.Stdout = &output
	cmd.Stderr = &output
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = cmd.Wait() // the context has killed it
		log := output.String()
		if t.Failed() {
			t.Logf("%s:\n%s", cmd.Path, log[max(0, len(log)-3000):])
		}
	})
	client, err := minio.New(address, &minio.Options{Creds: credentials.NewStaticV4(AccessKey, SecretKey, ""), Region: Region, MaxRetries: 1})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	for {
		if err = tryWrite(ctx, client); err == nil {
			return &Server{URL: "http://" + address, Client: client}
		}
		select {
		case <-ctx.Done():
			t.Fatalf("%s did not start: %v", cmd.Path, err)
		case <-time.After(250 * time.Millisecond):
		}
	}
}

// tryWrite stores an object in each of two buckets. After it starts, SeaweedFS pauses the creation
// of volumes for 15 s, and a write that needs one can time out. The first bucket may get a volume
// before that pause.
func tryWrite(ctx context.Context, client *minio.Client) error {
	const size = 1 << 20 // small objects may be stored with the metadata
	for _, bucket := range []string{"readiness-1", "readiness-2"} {
		exists, err := client.BucketExists(ctx, bucket)
		if err == nil && !exists {
			err = client.MakeBucket(ctx, bucket, minio.MakeBucketOptions{})
		}
		if err != nil {
			return err
		}
		if _, err := client.PutObject(ctx, bucket, "probe", bytes.NewReader(make([]byte, size)), size, minio.PutObjectOptions{}); err != nil {
			return err
		}
	}
	return nil
}

// CreateBucket creates a bucket without versioning.
func (s *Server) CreateBucket(t *testing.T, name string) {
	t.Helper()
	if err := s.Client.MakeBucket(t.Context(), name, minio.MakeBucketOptions{}); err != nil {
		t.Fatal(err)
	}
}

// CreateLockedBucket creates a bucket whose objects are retained for a day in governance mode.
func (s *Server) CreateLockedBucket(t *testing.T, name string) {
	t.Helper()
	if err := s.Client.MakeBucket(t.Context(), name, minio.MakeBucketOptions{ObjectLocking: true}); err != nil {
		t.Fatal(err)
	}
	if err := s.Client.SetObjectLockConfig(t.Context(), name, new(minio.Governance), new(uint(1)), new(minio.Days)); err != nil {
		t.Fatal(err)
	}
}

func freePorts(t *testing.T, n int) (ports []string) {
	t.Helper()
	for range n {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		defer l.Close()
		ports = append(ports, strconv.Itoa(l.Addr().(*net.TCPAddr).Port))
	}
	return ports
}
