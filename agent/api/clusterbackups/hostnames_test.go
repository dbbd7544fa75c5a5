package clusterbackups

import (
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// appRenamer copies the namespace app, which has the Services web and db and the StatefulSet pg.
func appRenamer() renamer {
	meta := func(name string) metav1.ObjectMeta { return metav1.ObjectMeta{Namespace: "app", Name: name} }
	return newRenamer(objects{
		&corev1.Service{ObjectMeta: meta("web")},
		&corev1.Service{ObjectMeta: meta("db")},
		&appsv1.StatefulSet{ObjectMeta: meta("pg"), Spec: appsv1.StatefulSetSpec{ServiceName: "db"}},
	}, "app", "copy")
}

func TestCopyRenamesOnlyServiceNames(t *testing.T) {
	// Each text has NS where the namespace must change.
	for key, texts := range map[string][]string{
		"VALUE": {
			"db.NS", "db.NS:5432", "db.NS.svc", "db.NS.svc.cluster.local.", "db.NS:1,web.NS:2", `["db.NS"]`,
			"pg-0.db.NS", "$(POD).db.NS", "pg-$i.db.NS", "_sql._tcp.db.NS.svc", "$(NAME).NS.svc.cluster.local", "${HOST:-db.NS}",
			"u:p@tcp(db.NS:3306)/app", "root@db.NS:22", "proxy_pass db.NS:5432;",

			"myshop.web.app", "https://myshop.web.app/", "myweb.app", "my-web.app", "web.application", "web.app.example.com",
			"other.app", "other.app.svc", "db.app.svc.example.com", "other-0.db.app",
			"/srv/web.app", "https://example.com/web.app", "admin@web.app", "x7!db.app", "db.app!9",

			"postgres://u:db.app@db.NS/app", "postgres://db.app:db.app,1@db.NS/app", "host=db.NS password=db.app",
			"jdbc:sqlserver://db.NS;password=db.app", `{"host": "db.NS", "password": "db.app"}`, "DB=db.NS\nAPI_TOKEN=x,db.app\n",
		},
		"password":      {"db.app", "x.db.app", "db.app.svc", "a,db.app", "db.app:1"},
		"PGPASSWORD":    {"db.app"},
		"apiKey":        {"db.app"},
		"TOKEN_URL":     {"http://web.NS/token", "web.NS"},
		"KEYCLOAK":      {"web.NS"},
		"secret.yaml":   {"host: db.NS", "a: http://web.NS/"},
		"HOST_PASSWORD": {"db.app"},
	} {
		for _, text := range texts {
			n := appRenamer()
			original := strings.ReplaceAll(text, "NS", "app")
			want := strings.ReplaceAll(text, "NS", "copy")
			if got := n.hosts(key, original, map[string]bool{}); got != want {
				t.Errorf("%s=%q became %q, want %q", key, original, got, want)
			}
		}
	}
}

func TestCopyListsKeysButNoValues(t *testing.T) {
	n := appRenamer()
	meta := metav1.ObjectMeta{Namespace: "app", Name: "x", UID: "x"}
	secret := &corev1.Secret{ObjectMeta: meta, Data: map[string][]byte{
		"url": []byte("postgres://u:hunter2@db.app/"), "password": []byte("db.app"), "site": []byte("myshop.web.app"),
	}}
	out, changes, err := n.rename(secret)
	if err != nil {
		t.Fatal(err)
	}
	want := []string{"host names in url now refer to copy", "kept text in password that resembles a host name in app"}
	if diff := cmp.Diff(want, changes); diff != "" {
		t.Errorf("notes of the Secret (-want +got):\n%s", diff)
	}
	if got := string(out.(*corev1.Secret).Data["password"]); got != "db.app" {
		t.Errorf("the password became %q", got)
	}

	pod := &corev1.Pod{ObjectMeta: meta, Spec: corev1.PodSpec{Containers: []corev1.Container{{
		Args: []string{"--server", "db.app", "--password", "db.app"},
		Env:  []corev1.EnvVar{{Name: "DB", Value: "db.app"}, {Name: "DB_PASS", Value: "db.app"}},
	}}}}
	out, changes, err = n.rename(pod)
	if err != nil {
		t.Fatal(err)
	}
	c := out.(*corev1.Pod).Spec.Containers[0]
	if diff := cmp.Diff([]string{"db.copy", "db.app", "db.copy", "db.app"}, []string{c.Args[1], c.Args[3], c.Env[0].Value, c.Env[1].Value}); diff != "" {
		t.Errorf("arguments and variables (-want +got):\n%s", diff)
	}
	if !slices.Contains(changes, "host names in DB now refer to copy") {
		t.Errorf("the notes %q do not name the variable", changes)
	}
}
