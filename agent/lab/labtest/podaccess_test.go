//go:build lab

package labtest

import (
	"crypto/ecdsa"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
)

// pushInCluster builds testdata/incluster and pushes it as the image incluster:1.
func pushInCluster(l *lab) {
	l.Helper()
	program := filepath.Join(l.TempDir(), "incluster")
	build := exec.CommandContext(l.Context(), "go", "build", "-o", program, "./testdata/incluster")
	build.Env = append(os.Environ(), "CGO_ENABLED=0")
	if out, err := build.CombinedOutput(); err != nil {
		l.Fatalf("build incluster: %v\n%s", err, out)
	}
	layer := guideLayer(l.T, map[string]string{"incluster": program})
	l.skein("image", "push", "incluster:1", "-f", saveGuideImage(l.T, "incluster:1", empty.Image, layer, v1.Config{Entrypoint: []string{"/incluster"}}))
}

const controllerRights = `
{apiVersion: v1, kind: ServiceAccount, metadata: {name: robot}}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: robot}
rules:
- {apiGroups: [""], resources: [configmaps], verbs: [get, list, watch, patch]}
- {apiGroups: [coordination.k8s.io], resources: [leases], verbs: [get, create, update]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: robot}
roleRef: {kind: Role, name: robot}
subjects: [{kind: ServiceAccount, name: robot}]
`

func inClusterPod(name, node, account, args string) string {
	return fmt.Sprintf(`---
apiVersion: v1
kind: Pod
metadata: {name: %[1]s, labels: {app: %[1]s}}
spec:
  nodeSelector: {kubernetes.io/hostname: %[2]s}
  serviceAccountName: %[3]s
  restartPolicy: Never
  terminationGracePeriodSeconds: 1
  containers: [{name: c, image: "incluster:1", args: [%[4]s]}]
`, name, node, account, args)
}

// followers returns a voter other than the leader, and a node that does not vote.
func followers(l *lab) (voter, nonvoter string) {
	l.Helper()
	l.await(30*time.Second, "three voters", func() string {
		voters := 0
		for name, n := range l.nodes() {
			switch {
			case n.Labels["skein.dev/voter"] != "true":
				nonvoter = name
				continue
			case n.Labels["skein.dev/leader"] != "true":
				voter = name
			}
			voters++
		}
		if voters != 3 {
			return fmt.Sprintf("got %d", voters)
		}
		return ""
	})
	return voter, nonvoter
}

// kubeStatus sends a GET and returns the status code.
func kubeStatus(l *lab, token, path string) int {
	l.Helper()
	code, _ := kubeRequest(l, token, http.MethodGet, path, "", "")
	return code
}

// kubeRequest sends a request with the server and CA of "skein ctx kubeconfig". An empty token
// selects the kubeconfig's own.
func kubeRequest(l *lab, token, method, path, contentType, body string) (code int, answer string) {
	l.Helper()
	config := l.skein("ctx", "kubeconfig")
	value := func(key string) string { return regexp.MustCompile(key + `: (\S+)`).FindStringSubmatch(config)[1] }
	ca, err := base64.StdEncoding.DecodeString(value("certificate-authority-data"))
	roots := x509.NewCertPool()
	if err != nil || !roots.AppendCertsFromPEM(ca) {
		l.Fatalf("the kubeconfig has no valid CA: %v", err)
	}
	req, err := http.NewRequestWithContext(l.Context(), method, value("server")+path, strings.NewReader(body))
	if err != nil {
		l.Fatal(err)
	}
	req.Header.Set("Content-Type", contentType)
	req.Header.Set("Authorization", "Bearer "+cmpOr(token, value("token")))
	resp, err := (&http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}, DisableKeepAlives: true}).RoundTrip(req)
	if err != nil {
		l.Fatal(err)
	}
	defer resp.Body.Close()
	if _, ok := resp.TLS.PeerCertificates[0].PublicKey.(*ecdsa.PublicKey); !ok {
		l.Errorf("the serving certificate has a %T, want an ECDSA key", resp.TLS.PeerCertificates[0].PublicKey)
	}
	text, err := io.ReadAll(resp.Body)
	if err != nil {
		l.Fatal(err)
	}
	return resp.StatusCode, string(text)
}

func TestPodHasItsAccountsRights(t *testing.T) {
	const configMaps = "/api/v1/namespaces/default/configmaps"
	l := startLab(t, 4)
	pushInCluster(l)
	voter, nonvoter := followers(l)
	l.apply(controllerRights + inClusterPod("a", voter, "robot", "idle") + inClusterPod("b", nonvoter, "robot", "idle") + inClusterPod("unbound", voter, "default", "idle"))
	request := func(pod, method, path string) result {
		return l.try("exec", pod, "--", "/incluster", "request", method, path)
	}
	for _, pod := range []string{"a", "b"} {
		for _, tt := range []struct{ method, path, want string }{
			{"GET", configMaps + "/kube-root-ca.crt", "200"},
			{"GET", "/openid/v1/jwks", "200"},
			{"DELETE", configMaps + "/kube-root-ca.crt", "403"},
			{"GET", "/api/v1/namespaces/default/secrets", "403"},
			{"GET", "/api/v1/namespaces/kube-system/configmaps", "403"},
			{"GET", "/api/v1/nodes", "403"},
		} {
			if got := request(pod, tt.method, tt.path); got.out != tt.want {
				t.Errorf("%s %s from Pod %s = %q %s, want %s", tt.method, tt.path, pod, got.out, got.err, tt.want)
			}
		}
	}
	if got := l.try("exec", "unbound", "--", "/incluster", "token"); got.code == 0 {
		t.Error("a Pod whose ServiceAccount has no binding got a token")
	}
	if got := l.skein("get", "services,configmaps,serviceaccounts,endpointslices", "-o", "name"); strings.Contains(got, "kube") || strings.Contains(got, "default") {
		t.Errorf("skein get lists built-in objects:\n%s", got)
	}
	if got := kubeStatus(l, "", "/api/v1/namespaces/default/services/kubernetes"); got != http.StatusOK {
		t.Errorf("GET of the Service with the kubeconfig = %d, want 200", got)
	}

	policy := func(egress string) {
		l.apply(`{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: p},
  spec: {podSelector: {matchLabels: {app: b}}, policyTypes: [Egress], egress: [{ports: [{port: 53, protocol: UDP}]}` + egress + `]}}`)
	}
	awaitAnswer := func(what, want string) {
		l.await(recoveryTimeout, what, func() string {
			if got := request("b", "GET", configMaps); got.out != want {
				return fmt.Sprintf("got %q %s", got.out, got.err)
			}
			return ""
		})
	}
	policy("")
	awaitAnswer("a policy to block the API", "")
	policy(`, {to: [{ipBlock: {cidr: ` + l.nodes()[voter].Status.Addresses[0].Address + `/32}}], ports: [{port: 7373}]}`)
	awaitAnswer("a policy that names one endpoint to allow the API", "200")

	token := l.skein("exec", "a", "--", "/incluster", "token")
	if got := kubeStatus(l, token, configMaps); got != http.StatusOK {
		t.Errorf("GET with the token of a running Pod = %d, want 200", got)
	}
	l.skein("delete", "pod", "a")
	l.await(recoveryTimeout, "the token of the deleted Pod to be refused", func() string {
		if got := kubeStatus(l, token, configMaps); got != http.StatusUnauthorized {
			return fmt.Sprintf("got status %d", got)
		}
		return ""
	})
}

// controllerLog returns the numbers that "incluster controller" has printed, by their label.
func controllerLog(l *lab, pod string) map[string][]int {
	l.Helper()
	out := map[string][]int{}
	text := l.try("logs", pod).out // fails while there is no leader
	if strings.Contains(text, "lost the Lease") {
		l.Fatalf("the controller in Pod %s lost its Lease:\n%s", pod, text)
	}
	for line := range strings.Lines(text) {
		label, number, _ := strings.Cut(strings.TrimSpace(line), " ")
		if n, err := strconv.Atoi(number); err == nil {
			out[label] = append(out[label], n)
		}
	}
	return out
}

func TestControllerSurvivesLeaderPowerLoss(t *testing.T) {
	l := startLab(t, 4)
	pushInCluster(l)
	voter, nonvoter := followers(l)
	pods := map[string]string{"on-voter": voter, "on-nonvoter": nonvoter}
	l.apply(controllerRights)
	for pod, node := range pods {
		l.skein("create", "configmap", pod)
		l.apply(inClusterPod(pod, node, "robot", "controller, "+pod))
	}
	awaitRenewals := func(pod string, n int) (log map[string][]int) {
		l.await(time.Minute, "Lease renewals by "+pod, func() string {
			log = controllerLog(l, pod)
			if len(log["renewed"]) < n {
				return fmt.Sprintf("got %d, want %d\n%s", len(log["renewed"]), n, l.try("logs", pod, "--tail", "10").out)
			}
			return ""
		})
		return log
	}
	before := map[string]map[string][]int{}
	for pod := range pods {
		awaitRenewals(pod, 2)
	}
	for pod := range pods {
		before[pod] = controllerLog(l, pod)
	}
	leader, _ := l.leader()
	if leader == voter {
		t.Fatalf("leadership moved to %s, which runs a controller", leader)
	}
	l.lab("kill", leader)
	for pod := range pods {
		n := len(before[pod]["renewed"]) + 4
		earlier := awaitRenewals(pod, n)
		written := earlier["wrote"]
		log := awaitRenewals(pod, len(earlier["renewed"])+2) // gives the informer time to catch up
		if len(written) < len(before[pod]["wrote"])+20 {
			t.Errorf("%s made %d writes, %d of them before the failure; want at least 20 more", pod, len(written), len(before[pod]["wrote"]))
		}
		if missed := slices.DeleteFunc(slices.Clone(written), func(n int) bool { return slices.Contains(log["saw"], n) }); len(missed) > 0 {
			t.Errorf("the informer in %s missed the values %v", pod, missed)
		}
		if !slices.IsSorted(log["saw"]) {
			t.Errorf("the informer in %s saw the values out of order: %v", pod, log["saw"])
		}
		t.Logf("%s saw all %d confirmed writes; its slowest Lease renewal took %d ms", pod, len(written), slices.Max(log["renewed"]))
	}
}
