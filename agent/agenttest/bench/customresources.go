package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"
	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	"k8s.io/apimachinery/pkg/util/yaml"

	"github.com/skein-dev/skein/agent/api/kube/kubetest"
)

const definitionsPath = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"

// customResources measures the memory of three voters, and of kube-apiserver with etcd, ten minutes
// after they received the CRDs in b.crds. Each kind is written once, which compiles its schema, and
// stays watched.
func customResources(ctx context.Context, b *bench) error {
	if b.crds == "" {
		fmt.Fprintln(os.Stderr, "bench: custom-resources: skipped; it needs -crds")
		return nil
	}
	definitions, err := readDefinitions(b.crds)
	if err != nil {
		return err
	}
	dir, err := os.MkdirTemp("/var/tmp", "skein-bench-")
	if err != nil {
		return err
	}
	defer func() { _ = os.RemoveAll(dir) }() // temporary
	ref, err := kubetest.StartReference(ctx, dir)
	if err != nil {
		return err
	}
	defer ref.Stop()
	return b.withLab(ctx, 3, func(l *lab) error {
		skein, err := l.kubeClient()
		if err != nil {
			return err
		}
		watchCtx, stop := context.WithCancel(ctx)
		watches, watchCtx := errgroup.WithContext(watchCtx)
		defer func() { stop(); _ = watches.Wait() }() // the watches end with the context
		for _, c := range []*kubeClient{skein, {url: ref.URL, token: ref.Token, client: ref.Client}} {
			for _, d := range definitions {
				path, err := install(ctx, l, c, d)
				if err != nil {
					return err
				}
				watches.Go(func() error { return c.keepWatching(watchCtx, path) })
			}
		}
		if !sleep(watchCtx, 10*time.Minute) {
			return watches.Wait()
		}
		return b.reportMemory(l, fmt.Sprintf("voter with %d CRDs", len(definitions)), ref.PIDs())
	})
}

// readDefinitions returns the CRDs in the YAML files of a directory.
func readDefinitions(dir string) ([]*apiextensionsv1.CustomResourceDefinition, error) {
	files, err := filepath.Glob(filepath.Join(dir, "*.yaml"))
	if err != nil {
		return nil, err
	}
	var out []*apiextensionsv1.CustomResourceDefinition
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			return nil, err
		}
		for decoder := yaml.NewYAMLToJSONDecoder(strings.NewReader(string(text))); ; {
			d := new(apiextensionsv1.CustomResourceDefinition)
			if err := decoder.Decode(d); errors.Is(err, io.EOF) {
				break
			} else if err != nil {
				return nil, fmt.Errorf("read %s: %w", file, err)
			}
			if d.Kind == "CustomResourceDefinition" && len(d.Spec.Versions) > 0 {
				out = append(out, d)
			}
		}
	}
	if len(out) == 0 {
		return nil, fmt.Errorf("%s has no *.yaml file with a CRD", dir)
	}
	return out, nil
}

// install applies a CRD, sends one object of its kind as a dry run, and returns the path that lists
// the kind in all namespaces.
func install(ctx context.Context, l *lab, c *kubeClient, d *apiextensionsv1.CustomResourceDefinition) (string, error) {
	body, err := json.Marshal(d)
	if err != nil {
		return "", err
	}
	if err := c.do(ctx, http.MethodPatch, definitionsPath+"/"+d.Name+"?fieldManager=bench", string(body)); err != nil {
		return "", err
	}
	version := d.Spec.Group + "/" + d.Spec.Versions[0].Name
	list := "/apis/" + version + "/" + d.Spec.Names.Plural
	if err := l.until("wait for "+d.Name, time.Minute, func() (bool, error) { return c.do(ctx, http.MethodGet, list, "") == nil, nil }); err != nil {
		return "", err
	}
	collection := list
	if d.Spec.Scope == apiextensionsv1.NamespaceScoped {
		collection = "/apis/" + version + "/namespaces/default/" + d.Spec.Names.Plural
	}
	// Most schemas reject an empty spec, but the server must compile the schema to find that out.
	obj := fmt.Sprintf(`{"apiVersion": %q, "kind": %q, "metadata": {"name": "empty"}, "spec": {}}`, version, d.Spec.Names.Kind)
	var refused *refusalError
	if err := c.do(ctx, http.MethodPost, collection+"?dryRun=All", obj); err != nil && (!errors.As(err, &refused) || refused.code != http.StatusUnprocessableEntity) {
		return "", err
	}
	return list, nil
}

// keepWatching watches path until ctx ends, and reconnects when the server ends the watch.
func (c *kubeClient) keepWatching(ctx context.Context, path string) error {
	for sleep(ctx, 100*time.Millisecond) {
		if err := c.do(ctx, http.MethodGet, path+"?watch=true&allowWatchBookmarks=true", ""); err != nil {
			return err
		}
	}
	return ctx.Err()
}

// reportMemory reports the current and the peak memory usage of each agent, beside the sum for the
// reference processes.
func (b *bench) reportMemory(l *lab, subject string, reference []int) error {
	agents, err := l.agents()
	if err != nil {
		return err
	}
	for _, m := range []struct{ field, label, goal string }{
		{"Pss", "PSS", "100 MB"}, {"Anonymous", "anonymous", ""}, {"Rss", "RSS", ""}, {"VmHWM", "peak RSS", ""},
	} {
		f := figure{name: subject + ": memory, " + m.label, unit: "MB", goal: m.goal}
		for _, pid := range agents {
			usage, err := memory(pid)
			if err != nil {
				return err
			}
			f.values = append(f.values, usage[m.field])
		}
		var sum float64
		for _, pid := range reference {
			usage, err := memory(pid)
			if err != nil {
				return err
			}
			sum += usage[m.field]
		}
		f.baseline = "kube-apiserver and etcd: " + number(sum) + " MB"
		b.report(f)
	}
	return nil
}
