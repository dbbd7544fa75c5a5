// Package kubetest compares skein's Kubernetes API with a real kube-apiserver. Its tests send the
// same requests to both servers; see README.md. The benchmarks use it to start the real server.
package kubetest

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"syscall"
	"time"
)

// A Reference is a kube-apiserver with its own etcd. Both listen on loopback. No controllers run.
type Reference struct {
	URL    string
	Token  string // bearer token of an administrator
	Client *http.Client

	dir       string
	processes []*exec.Cmd
}

const referenceStartTimeout = 3 * time.Minute

// StartReference starts kube-apiserver and etcd from PATH, with their data and logs in dir. The
// caller must call Stop.
func StartReference(ctx context.Context, dir string) (_ *Reference, err error) {
	r := &Reference{Token: rand.Text(), dir: dir}
	defer func() {
		if err != nil {
			r.Stop()
		}
	}()
	ports, err := freePorts(3)
	if err != nil {
		return nil, err
	}
	if err := r.writeCredentials(); err != nil {
		return nil, err
	}
	etcd := "http://127.0.0.1:" + ports[0]
	peer := "http://127.0.0.1:" + ports[1]
	r.URL = "https://127.0.0.1:" + ports[2]
	err = r.start("etcd", "--data-dir=etcd", "--listen-client-urls="+etcd, "--advertise-client-urls="+etcd,
		"--listen-peer-urls="+peer, "--initial-advertise-peer-urls="+peer, "--initial-cluster=default="+peer)
	if err != nil {
		return nil, err
	}
	err = r.start("kube-apiserver", "--etcd-servers="+etcd, "--bind-address=127.0.0.1", "--secure-port="+ports[2],
		"--advertise-address=192.0.2.1", "--endpoint-reconciler-type=none", "--cert-dir=certs",
		"--token-auth-file=tokens.csv", "--authorization-mode=RBAC", "--anonymous-auth=false", "--allow-privileged",
		"--service-account-issuer=https://kubernetes.default.svc.cluster.local",
		"--service-account-key-file=accounts.key", "--service-account-signing-key-file=accounts.key",
		"--service-cluster-ip-range=10.96.0.0/16")
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, referenceStartTimeout)
	defer cancel()
	for !r.ready(ctx) {
		select {
		case <-ctx.Done():
			return nil, fmt.Errorf("wait for kube-apiserver (logs are in %s): %w", dir, ctx.Err())
		case <-time.After(200 * time.Millisecond):
		}
	}
	return r, nil
}

// PIDs returns the process IDs of etcd and kube-apiserver.
func (r *Reference) PIDs() []int {
	var pids []int
	for _, p := range r.processes {
		pids = append(pids, p.Process.Pid)
	}
	return pids
}

// Stop kills both servers.
func (r *Reference) Stop() {
	for _, p := range r.processes {
		_ = p.Process.Kill() // it may have exited
		_ = p.Wait()         // reports the signal
	}
	r.processes = nil
}

func (r *Reference) start(program string, args ...string) error {
	log, err := os.Create(filepath.Join(r.dir, program+".log"))
	if err != nil {
		return err
	}
	defer log.Close()
	cmd := exec.Command(program, args...)
	cmd.Dir = r.dir
	cmd.Stdout = log
	cmd.Stderr = log
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := cmd.Start(); err != nil {
		return fmt.Errorf("start %s (conda-forge has it in the packages kubernetes-server and etcd): %w", program, err)
	}
	r.processes = append(r.processes, cmd)
	return nil
}

func (r *Reference) writeCredentials() error {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return err
	}
	der, err := x509.MarshalECPrivateKey(key)
	if err != nil {
		return err
	}
	return errors.Join(
		os.WriteFile(filepath.Join(r.dir, "accounts.key"), pem.EncodeToMemory(&pem.Block{Type: "EC PRIVATE KEY", Bytes: der}), 0o600),
		os.WriteFile(filepath.Join(r.dir, "tokens.csv"), []byte(r.Token+",admin,admin,system:masters\n"), 0o600),
	)
}

// ready reports whether the server is ready. It sets r.Client from the certificate that the server
// generates at startup.
func (r *Reference) ready(ctx context.Context) bool {
	cert, err := os.ReadFile(filepath.Join(r.dir, "certs", "apiserver.crt"))
	roots := x509.NewCertPool()
	if err != nil || !roots.AppendCertsFromPEM(cert) {
		return false
	}
	r.Client = &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}, ForceAttemptHTTP2: true}}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, r.URL+"/readyz", nil)
	if err != nil {
		return false
	}
	req.Header.Set("Authorization", "Bearer "+r.Token)
	resp, err := r.Client.Do(req)
	if err != nil {
		return false
	}
	defer resp.Body.Close()
	return resp.StatusCode == http.StatusOK
}

func freePorts(n int) ([]string, error) {
	var ports []string
	for range n {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			return nil, err
		}
		defer l.Close() // keep all open, so that the ports differ
		ports = append(ports, strconv.Itoa(l.Addr().(*net.TCPAddr).Port))
	}
	return ports, nil
}
