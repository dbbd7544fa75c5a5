package dataplane

import (
	"net/netip"
	"testing"
	"testing/synctest"

	gocmp "github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/runtime/loadbalancer"
)

// podWithHostPorts returns a Pod with the given host ports.
func podWithHostPorts(name string, list ...corev1.ContainerPort) *corev1.Pod {
	p := pod(name, nil)
	for i := range list {
		list[i].ContainerPort = 8080
	}
	p.Spec.Containers[0].Ports = list
	return p
}

func TestCheckHostPorts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFixture(t)
		for name, tt := range map[string]struct {
			port corev1.ContainerPort
			want string
		}{
			"free":                        {corev1.ContainerPort{HostPort: 80}, ""},
			"agent port":                  {corev1.ContainerPort{HostPort: 30021}, "port 30021/tcp is used by the agent on this node: choose another hostPort"},
			"tunnel port":                 {corev1.ContainerPort{HostPort: 4789, Protocol: corev1.ProtocolUDP}, "port 4789/udp is used by the agent on this node: choose another hostPort"},
			"tunnel port number over TCP": {corev1.ContainerPort{HostPort: 4789}, ""},
			"used by a process":           {corev1.ContainerPort{HostPort: 22}, `port 22/tcp on this node is in use by "sshd" (process 7): stop that program, or choose another hostPort or node`},
			"different host IP":           {corev1.ContainerPort{HostPort: 22, HostIP: "192.0.2.77"}, ""},
		} {
			err := w.dp.CheckHostPorts(podWithHostPorts("a", tt.port))
			got := ""
			if err != nil {
				got = err.Error()
			}
			if got != tt.want {
				t.Errorf("%s: got %q, want %q", name, got, tt.want)
			}
		}
	})
}

func TestAgentPortIsNeverForwarded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFixture(t)
		s := web()
		s.Spec.Ports = append(s.Spec.Ports, corev1.ServicePort{Name: "own", Port: 81, NodePort: 30021}, corev1.ServicePort{Name: "ssh", Port: 82, NodePort: 30022})
		w.put(s)
		synctest.Wait()
		p := podWithHostPorts("a", corev1.ContainerPort{HostPort: 30021}, corev1.ContainerPort{HostPort: 30021, HostIP: "192.0.2.1"}, corev1.ContainerPort{HostPort: 8000})
		if err := w.dp.Admit(t.Context(), p, netip.MustParseAddr("10.64.0.1")); err != nil { // older agents admitted such Pods
			t.Fatal(err)
		}
		frontends := w.table.Config().Frontends
		for f := range frontends {
			if f.Port == 30021 {
				t.Errorf("agent port %v is forwarded to %v", f, frontends[f].Endpoints)
			}
		}
		if _, ok := frontends[loadbalancer.Frontend{Protocol: loadbalancer.TCP, Port: 8000}]; !ok || len(frontends) != 6 {
			t.Errorf("got frontends %v, want 6 including host port 8000", frontends)
		}
		report, err := w.dp.Inspect(t.Context(), nil)
		want := []string{
			"node port 30021/tcp of Service default/web is unavailable on this node because the agent " +
				"uses it; choose another port",
			`"sshd" (process 7) listens on port 30022/tcp but receives no traffic, because that port is the node port of Service default/web`,
		}
		if diff := gocmp.Diff(want, report.Wrong); diff != "" || err != nil {
			t.Errorf("problems (-want +got):\n%s%v", diff, err)
		}
	})
}
