package main

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/skein-dev/skein/internal/network/route"
	"github.com/skein-dev/skein/runtime/router"
	"github.com/skein-dev/skein/runtime/router/process"
)

// A proxy serves HTTP on its port and HTTPS on the next one.
type proxy struct {
	name, goal string
	port       uint16
}

var proxies = []proxy{{"skein", "", 8000}, {"Caddy", "above 1", 8010}, {"Traefik", "above 1", 8020}, {"nginx", "", 8030}}

func (p proxy) target(secure bool) (url, address string) {
	if secure {
		return "https://bench.test/", fmt.Sprint("127.0.0.1:", p.port+1)
	}
	return "http://bench.test/", fmt.Sprint("127.0.0.1:", p.port)
}

// The router does not connect to loopback addresses, so the backend uses a different address.
const backendAddress = "192.0.2.1:8080"

const nginxCommon = `daemon off; user root; pid DIR/NAME.pid; events { worker_connections 4096; }
http {
	access_log off; keepalive_requests 100000000;
	client_body_temp_path DIR; proxy_temp_path DIR; fastcgi_temp_path DIR; scgi_temp_path DIR; uwsgi_temp_path DIR;
`

// proxyFiles configures each proxy to keep enough idle connections to the backend and to disable
// access logs.
var proxyFiles = map[string]string{
	"backend": "worker_processes 1;" + nginxCommon + `
	server { listen BACKEND; root DIR; sendfile on; location = / { return 200 "BODY"; } }
}`,
	"nginx": "worker_processes auto;" + nginxCommon + `
	upstream backend { server BACKEND; keepalive 128; keepalive_requests 100000000; }
	server {
		listen 127.0.0.1:8030; listen 127.0.0.1:8031 ssl; http2 on;
		ssl_certificate DIR/tls.crt; ssl_certificate_key DIR/tls.key;
		location / {
			proxy_pass http://backend; proxy_http_version 1.1; proxy_set_header Connection "";
			proxy_set_header Host $host; proxy_set_header X-Forwarded-For $remote_addr; proxy_set_header X-Forwarded-Proto $scheme;
		}
	}
}`,
	"Caddyfile": `{
	admin off
	auto_https off
}
(backend) {
	reverse_proxy BACKEND {
		transport http {
			keepalive_idle_conns_per_host 128
			compression off
		}
	}
}
http://bench.test:8010 {
	import backend
}
https://bench.test:8011 {
	tls DIR/tls.crt DIR/tls.key
	import backend
}`,
	"routes.yaml": `
tls: {certificates: [{certFile: DIR/tls.crt, keyFile: DIR/tls.key}]}
http:
  routers:
    plain: {rule: 'Host("bench.test")', entryPoints: [plain], service: backend}
    secure: {rule: 'Host("bench.test")', entryPoints: [secure], service: backend, tls: {}}
  services:
    backend: {loadBalancer: {servers: [{url: "http://BACKEND"}]}}`,
}

// A proxySet runs the proxies and their backend.
type proxySet struct {
	dir     string
	router  *process.Supervisor
	servers []*exec.Cmd
}

func (s *proxySet) start(ctx context.Context, bin string) error {
	const bodyBytes = 100
	for _, line := range []string{
		"ip link set lo up", "ip address add 192.0.2.1/32 dev lo", fmt.Sprint("truncate -s ", streamBytes, " large"),
		"openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=bench.test " +
			"-addext subjectAltName=DNS:bench.test -keyout tls.key -out tls.crt",
	} {
		args := strings.Fields(line)
		cmd := exec.CommandContext(ctx, args[0], args[1:]...)
		cmd.Dir = s.dir
		if out, err := cmd.CombinedOutput(); err != nil {
			return fmt.Errorf("%s: %w: %s", line, err, out)
		}
	}
	for name, text := range proxyFiles {
		text = strings.NewReplacer("DIR", s.dir, "NAME", name, "BACKEND", backendAddress, "BODY", strings.Repeat("x", bodyBytes)).Replace(text)
		if err := os.WriteFile(filepath.Join(s.dir, name), []byte(text+"\n"), 0o600); err != nil {
			return err
		}
	}
	log, err := os.Create(filepath.Join(s.dir, "log"))
	if err != nil {
		return err
	}
	defer log.Close()
	for _, args := range [][]string{
		{"nginx", "-e", "stderr", "-c", filepath.Join(s.dir, "backend")},
		{"nginx", "-e", "stderr", "-c", filepath.Join(s.dir, "nginx")},
		{"caddy", "run", "--config", "Caddyfile"},
		{
			"traefik", "--global.checknewversion=false", "--providers.file.filename=routes.yaml",
			"--entrypoints.plain.address=127.0.0.1:8020", "--entrypoints.secure.address=127.0.0.1:8021",
		},
	} {
		cmd := exec.Command(args[0], args[1:]...)
		cmd.Dir = s.dir
		cmd.Env = []string{"HOME=" + s.dir, "PATH=" + os.Getenv("PATH")}
		cmd.Stdout = log
		cmd.Stderr = log
		cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
		if err := cmd.Start(); err != nil {
			return err
		}
		s.servers = append(s.servers, cmd)
	}
	if err := s.startRouter(ctx, bin); err != nil {
		return fmt.Errorf("start the router: %w", err)
	}
	deadline := time.Now().Add(time.Minute)
	for _, p := range proxies {
		for {
			err := errors.Join(download(ctx, p, false, "", bodyBytes), download(ctx, p, true, "", bodyBytes))
			if err == nil {
				break
			}
			if time.Now().After(deadline) || !sleep(ctx, 100*time.Millisecond) {
				text, _ := os.ReadFile(log.Name()) // the log only adds detail to the error
				return fmt.Errorf("%s did not start: %w\n%s%s", p.name, err, text, s.router.Status().Error)
			}
		}
	}
	return nil
}

// startRouter runs the router process as the agent does.
func (s *proxySet) startRouter(ctx context.Context, bin string) error {
	program, err1 := filepath.Abs(filepath.Join(bin, "skeind"))
	crt, err2 := os.ReadFile(filepath.Join(s.dir, "tls.crt"))
	key, err3 := os.ReadFile(filepath.Join(s.dir, "tls.key"))
	if err := errors.Join(err1, err2, err3); err != nil {
		return err
	}
	s.router = process.NewSupervisor(process.Config{Dir: process.Dir(s.dir), Program: program})
	go func() { _ = s.router.Run(ctx) }() // after a failure, start reports that the router does not respond
	_, plain := proxies[0].target(false)
	_, secure := proxies[0].target(true)
	s.router.SetListeners([]process.Listener{{Addr: netip.MustParseAddrPort(plain)}, {Addr: netip.MustParseAddrPort(secure), TLS: true}})
	rule := route.Rule{Type: route.Prefix, Path: "/", Namespace: "default", Ingress: "bench", Service: "bench", Port: "80"}
	return s.router.Apply(ctx, &router.Update{
		Hosts:    map[string]*router.Host{"bench.test": {Rules: []route.Rule{rule}, Certificate: "tls"}},
		Backends: map[string]*router.Backend{rule.Backend(): {Endpoints: []netip.AddrPort{netip.MustParseAddrPort(backendAddress)}}},
		Secrets:  map[string]*router.Secret{"tls": {Data: map[string][]byte{"tls.crt": crt, "tls.key": key}}},
	})
}

func (s *proxySet) stop() {
	for _, cmd := range s.servers {
		_ = syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) // it may have exited
		_ = cmd.Wait()                                      // reports the signal
	}
	if s.router != nil {
		ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
		defer cancel()
		if err := s.router.Stop(ctx); err != nil {
			fmt.Fprintln(os.Stderr, "bench: stop the router:", err)
		}
	}
}

// download requests a path through p, either with HTTP/1.1 or with HTTP/2 and TLS, and checks the
// size of the response.
func download(ctx context.Context, p proxy, secure bool, path string, size int64) error {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Minute)
	defer cancel()
	url, address := p.target(secure)
	transport := &http.Transport{
		ForceAttemptHTTP2: true, TLSClientConfig: &tls.Config{InsecureSkipVerify: true},
		DialContext: func(ctx context.Context, network, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, network, address)
		},
	}
	defer transport.CloseIdleConnections()
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url+path, nil)
	if err != nil {
		return err
	}
	res, err := transport.RoundTrip(req)
	if err != nil {
		return err
	}
	defer res.Body.Close()
	n, err := io.Copy(io.Discard, res.Body)
	if err == nil && (res.StatusCode != http.StatusOK || n != size) {
		err = fmt.Errorf("GET %s: status %d and %d bytes", req.URL, res.StatusCode, n)
	}
	return err
}
