package podapi

import (
	"cmp"
	"crypto/tls"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"net/http"
	"net/http/httputil"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	utilnet "k8s.io/apimachinery/pkg/util/net"

	"github.com/skein-dev/skein/agent/api/kube/resource"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/agent/object/projectop"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

var proxyMethods = []string{
	http.MethodGet, http.MethodHead, http.MethodOptions, http.MethodPost, http.MethodPut, http.MethodPatch, http.MethodDelete,
}

// connectTimeout limits connecting to a Pod, and the TLS handshake.
const connectTimeout = 10 * time.Second

// proxyPod passes a request to a Pod. The name has the form [SCHEME:]NAME[:PORT].
func (s *server) proxyPod(w http.ResponseWriter, r *http.Request, req resource.Request) error {
	scheme, name, port, valid := utilnet.SplitSchemeNamePort(req.Name)
	if !valid {
		return badRequest("invalid pod request %q", req.Name)
	}
	pod, err := s.pod(resource.Request{Namespace: req.Namespace, Name: name})
	if err != nil {
		return err
	}
	if i := slices.IndexFunc(pod.Spec.Containers, func(c corev1.Container) bool { return len(c.Ports) > 0 }); port == "" && i >= 0 {
		port = strconv.Itoa(int(pod.Spec.Containers[i].Ports[0].ContainerPort))
	}
	number, err := strconv.ParseUint(cmp.Or(port, "80"), 10, 16)
	if err != nil {
		return badRequest("invalid port %q", port)
	}
	return s.proxy(w, r, req, scheme, pod, uint32(number))
}

// proxyService passes a request to a ready Pod of a Service. The port is a name or a number.
func (s *server) proxyService(w http.ResponseWriter, r *http.Request, req resource.Request) error {
	scheme, name, port, valid := utilnet.SplitSchemeNamePort(req.Name)
	if !valid {
		return badRequest("invalid service request %q", req.Name)
	}
	row, ok := s.Cfg.Consensus.Store().Get(state.Key{Kind: object.KindService, Namespace: req.Namespace, Name: name})
	if !ok {
		return apierrors.NewNotFound(corev1.Resource("services"), name)
	}
	svc, err := object.Decode[corev1.Service](row)
	if err != nil {
		return err
	}
	if i := slices.IndexFunc(svc.Spec.Ports, func(p corev1.ServicePort) bool { return p.Name == port || strconv.Itoa(int(p.Port)) == port }); i >= 0 {
		ref := &skeinv1.ObjectRef{Kind: "service", Namespace: req.Namespace, Name: name}
		if pod, target, err := s.ForwardTarget(r.Context(), ref, uint32(svc.Spec.Ports[i].Port)); err == nil {
			return s.proxy(w, r, req, scheme, pod, target)
		}
	}
	if t := projectop.Enclosing(s.Cfg.Consensus.Store(), svc); t != nil {
		return apierrors.NewServiceUnavailable(t.Reason())
	}
	return apierrors.NewServiceUnavailable(fmt.Sprintf("no endpoints available for service %q", req.Name))
}

// proxy connects to the Pod's address. Unlike port forwarding, it cannot reach a port that is bound
// to the Pod's loopback interface.
func (s *server) proxy(w http.ResponseWriter, r *http.Request, req resource.Request, scheme string, pod *corev1.Pod, port uint32) error {
	if err := s.CheckOpen(pod); err != nil {
		return apierrors.NewServiceUnavailable(s.ErrorText(r.Context(), err))
	}
	if pod.Status.PodIP == "" || core.PodFinished(pod) { // another Pod may have the address of a finished one
		return badRequest("pod %s does not have an address", pod.Name)
	}
	reads := r.Method == http.MethodGet || r.Method == http.MethodHead
	if reads && req.Path == "" && !strings.HasSuffix(r.URL.Path, "/") && r.Header.Get("Upgrade") == "" {
		// Relative links in the Pod's pages need the slash.
		w.Header().Set("Location", (&url.URL{Path: r.URL.Path + "/", RawQuery: r.URL.RawQuery}).String())
		w.WriteHeader(http.StatusMovedPermanently)
		return nil
	}
	target := url.URL{Scheme: cmp.Or(scheme, "http"), Host: net.JoinHostPort(pod.Status.PodIP, fmt.Sprint(port)), Path: "/" + req.Path, RawQuery: r.URL.RawQuery}
	if req.Path != "" && strings.HasSuffix(r.URL.Path, "/") {
		target.Path += "/"
	}
	prefix := strings.TrimSuffix(strings.TrimSuffix(r.URL.Path, target.Path), "/")
	var failure error
	proxy := httputil.ReverseProxy{
		Transport: &http.Transport{
			DialContext: (&net.Dialer{Timeout: connectTimeout}).DialContext, TLSHandshakeTimeout: connectTimeout,
			TLSClientConfig:   &tls.Config{InsecureSkipVerify: true}, //nolint:gosec // G402: as in Kubernetes, a Pod may have any certificate
			DisableKeepAlives: true, DisableCompression: true,
		},
		Rewrite: func(p *httputil.ProxyRequest) {
			p.Out.URL = &target
			p.Out.Host = ""
			maps.DeleteFunc(p.Out.Header, isPrivateHeader)
		},
		ModifyResponse: func(resp *http.Response) error {
			maps.DeleteFunc(resp.Header, isPrivateHeader)
			if to, err := resp.Location(); err == nil && to.Host == target.Host {
				resp.Header.Set("Location", (&url.URL{Path: prefix + to.Path, RawQuery: to.RawQuery, Fragment: to.Fragment}).String())
			}
			return nil
		},
		ErrorHandler:  func(_ http.ResponseWriter, _ *http.Request, err error) { failure = err },
		ErrorLog:      slog.NewLogLogger(s.Log.Handler(), slog.LevelDebug),
		FlushInterval: -1,
	}

	proxy.ServeHTTP(w, r)
	if failure != nil {
		return apierrors.NewServiceUnavailable("error trying to reach service: " + failure.Error())
	}
	return nil
}

// isPrivateHeader reports whether a header holds credentials or is meant for agents.
func isPrivateHeader(name string, _ []string) bool {
	return name == "Authorization" || strings.HasPrefix(name, "Impersonate-") || strings.HasPrefix(name, "Skein-")
}
