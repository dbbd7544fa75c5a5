package cmdutil

import (
	"testing"

	"github.com/skein-dev/skein/cli/internal/client"
)

func TestQualifyAddsNamespace(t *testing.T) {
	for text, want := range map[string]string{
		`see why with "skein describe pod/web-1"`:                                 `see why with "skein -n shop describe pod/web-1"`,
		`skein logs web -p`:                                                       `skein -n shop logs web -p`,
		`skein rollout promote web, or back with skein rollout abort web`:         `skein -n shop rollout promote web, or back with skein -n shop rollout abort web`,
		`"skein volume rm data && skein volume undelete data"`:                    `"skein -n shop volume rm data && skein -n shop volume undelete data"`,
		`skein set image deploy/web web=x:2`:                                      `skein -n shop set image deploy/web web=x:2`,
		`skein exec web -- sh -n`:                                                 `skein -n shop exec web -- sh -n`,
		`"skein describe pod/web-1 -n other" shows why`:                           `"skein describe pod/web-1 -n other" shows why`,
		`skein -n other get pods`:                                                 `skein -n other get pods`,
		`skein get pods -A`:                                                       `skein get pods -A`,
		`"skein describe node/n1", "skein annotate namespace shop a=b"`:           `"skein describe node/n1", "skein annotate namespace shop a=b"`,
		`"skein node rm n1"; skein status`:                                        `"skein node rm n1"; skein status`,
		`set by anna (skein scale); use another command, such as "skein restart"`: `set by anna (skein scale); use another command, such as "skein restart"`,
		`skein apply -f compose.yaml --prune`:                                     `skein apply -f compose.yaml --prune`, // apply finds the namespace itself
		`see the annotation skein.dev/config of skein`:                            `see the annotation skein.dev/config of skein`,
	} {
		s := &Session{DefaultNamespace: "default", Cluster: &client.Cluster{Namespace: "shop"}}
		if got := s.Qualify(text); got != want {
			t.Errorf("%s\n got %s\nwant %s", text, got, want)
		}
		s.DefaultNamespace = "shop" // as set by the context
		if got := s.Qualify(text); got != text {
			t.Errorf("%s: changed to %s in the default namespace", text, got)
		}
	}
	s := &Session{DefaultNamespace: "default", Cluster: &client.Cluster{Namespace: "shop"}, NamespaceSet: true}
	if text := "skein apply -f FILE -p staging"; s.Qualify(text) != text {
		t.Errorf("%s names two projects", s.Qualify(text))
	}
	if got, want := s.Qualify("skein apply -f web.yaml"), "skein -n shop apply -f web.yaml"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestQualifyHintAddsClusterFlags(t *testing.T) {
	s := &Session{DefaultNamespace: "default", Cluster: &client.Cluster{Namespace: "shop"}, ClusterArgs: ClusterArgs([]string{"--namespace=shop", "--context=lab bad", "--token=secret"})}
	for text, want := range map[string]string{
		`to go on elsewhere: "skein volume failover data -n default --node-is-off"`: `to go on elsewhere: "skein --context 'lab bad' volume failover data -n default --node-is-off"`,
		`see "skein describe pod/web-1"`:                                            `see "skein --context 'lab bad' -n shop describe pod/web-1"`,
		`"skein volume rm data && skein volume undelete data"`:                      `"skein --context 'lab bad' -n shop volume rm data && skein --context 'lab bad' -n shop volume undelete data"`,
		`skein status`: `skein --context 'lab bad' status`,
		`check whether the cluster runs a different version: skein version`: `check whether the cluster runs a different version: skein --context 'lab bad' version`,
		`see your contexts with "skein ctx ls"`:                             `see your contexts with "skein ctx ls"`,
		`usage: skein node rm NODE`:                                         `usage: skein node rm NODE`,
		`skein node --help`:                                                 `skein node --help`,
		`see the annotation skein.dev/config of skein`:                      `see the annotation skein.dev/config of skein`,
	} {
		got := s.QualifyHint(text)
		if got != want {
			t.Errorf("%s\n got %s\nwant %s", text, got, want)
		}
		if again := s.QualifyHint(got); again != got {
			t.Errorf("%s: qualifying twice gave %s", text, again)
		}
	}

	s.ClusterArgs = ClusterArgs([]string{"--namespace=shop"})
	if s.QualifyHint("skein status") != "skein status" {
		t.Error("a context was added although no flag selected one")
	}
}
