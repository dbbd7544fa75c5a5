//go:build lab

package labtest

import (
	"bytes"
	"fmt"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/lab/place"
)

// sniffer captures all frames in a network namespace.
type sniffer struct{ fd int }

func newSniffer(t *testing.T, p place.Place) (s sniffer) {
	t.Helper()
	err := p.Do(func() (err error) {
		const all = unix.ETH_P_ALL<<8&0xff00 | unix.ETH_P_ALL>>8
		s.fd, err = unix.Socket(unix.AF_PACKET, unix.SOCK_RAW|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, all)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = unix.Close(s.fd) })
	return s
}

// count returns the number of frames captured since the last call, and how many of them contain
// word.
func (s sniffer) count(word string) (frames, matches int) {
	b := make([]byte, 1<<16)
	for {
		n, _, err := unix.Recvfrom(s.fd, b, 0)
		if err != nil {
			return frames, matches
		}
		frames++
		if bytes.Contains(b[:n], []byte(word)) {
			matches++
		}
	}
}

// podsOnDifferentNodes returns two Pods that run on different nodes.
func podsOnDifferentNodes(t *testing.T, pods []corev1.Pod) (from, to *corev1.Pod) {
	t.Helper()
	for i := range pods {
		for k := range pods {
			if pods[i].Spec.NodeName != pods[k].Spec.NodeName {
				return &pods[i], &pods[k]
			}
		}
	}
	t.Fatal("all Pods are on one node")
	return nil, nil
}

// With WireGuard, Pod traffic between nodes cannot be read on the wire, and the network otherwise
// works as usual.
func TestPodTrafficIsEncrypted(t *testing.T) {
	l := startLab(t, 3, "--encrypt-pods")
	l.apply(shop)
	vip, port := l.service("shop")
	doctor := func() string {
		if got := l.try("doctor", "net"); got.code != 0 {
			return got.out
		}
		return ""
	}
	l.await(10*time.Second, "doctor net to pass", doctor)
	from, to := podsOnDifferentNodes(t, l.pods("app=shop"))
	capture := newSniffer(t, place.Node(name, "switch"))
	const word = "the-plans-of-the-castle"
	get := func(p place.Place, addr string) {
		t.Helper()
		res, err := p.Client(false).Get("http://" + addr + "/" + word)
		if err != nil {
			t.Fatal(err)
		}
		_ = res.Body.Close()
	}
	capture.count(word)
	for range 20 {
		get(l.inPod(from), to.Status.PodIP+":8080")
		get(l.inPod(from), vip+":80")
		get(l.onHost(from.Spec.NodeName), vip+":80")
	}
	if frames, matches := capture.count(word); frames == 0 || matches > 0 {
		t.Errorf("captured %d frames between nodes, %d with a Pod's request in plain text", frames, matches)
	}
	get(l.onHost("n1"), fmt.Sprintf("10.213.0.3:%d", port)) // control: traffic between hosts is not encrypted
	if _, matches := capture.count(word); matches == 0 {
		t.Error("the sniffer missed a plain-text request")
	}
	for _, p := range l.pods("app=shop") {
		if got, err := getPodName(l.inPod(from), p.Status.PodIP+":8080"); err != nil || got != p.Name {
			t.Errorf("request to Pod %s: got name %q, error %v", p.Name, got, err)
		}
	}
	l.lab("stop", "n2")
	l.lab("start", "n2")
	l.await(20*time.Second, "the network of n2 to recover", doctor)
	if got := l.skein("get", "node", "n2", "-o", "yaml"); !strings.Contains(got, "skein.dev/wireguard-key: ") {
		t.Errorf("n2 has no WireGuard key:\n%s", got)
	}
}
