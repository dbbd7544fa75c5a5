// Package listing fetches, prints and watches lists of objects.
package listing

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"

	"connectrpc.com/connect/v2"
	"github.com/urfave/cli/v2"
	"google.golang.org/protobuf/proto"
	"k8s.io/client-go/util/jsonpath"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/output"
	"github.com/skein-dev/skein/cli/internal/resource"
	"github.com/skein-dev/skein/cli/internal/textutil"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func (l *listing) Print(responses []*skeinv1.GetResponse, requests []*skeinv1.GetRequest) error {
	if l.table() {
		return l.printTables(responses, requests)
	}
	document, err := l.merge(responses)
	if err != nil {
		return err
	}
	if l.custom != nil {
		grid := &output.Table{Now: l.session.Now}
		for _, column := range l.custom.Columns {
			grid.Columns = append(grid.Columns, column.Name)
		}
		return l.printCustom(grid, l.header, document)
	}
	if l.Format == skeinv1.Format_FORMAT_NAME { // the names of Roles and Events may contain any character
		document = []byte(textutil.Sanitize(string(document)))
	}
	_, err = l.session.Stdout.Write(textutil.EnsureNewline(document))
	return err
}

// printCustom prints objects in a custom format. Template output is written verbatim, except that
// control characters are stripped on a terminal.
func (l *listing) printCustom(grid *output.Table, header bool, document []byte) error {
	if len(l.custom.Columns) == 0 {
		text, err := l.custom.Render(document)
		if err != nil {
			return err
		}
		if l.session.OutTTY {
			text = []byte(textutil.Sanitize(string(text)))
		}
		_, err = l.session.Stdout.Write(text)
		return err
	}
	objects, err := output.SplitList(document)
	if err != nil {
		return err
	}
	rows, err := l.custom.Rows(objects)
	if err != nil {
		return err
	}
	return grid.Print(l.session.Text(), header, rows)
}

// sort orders the responses by --sort-by. Tables do not contain the sort values, so it fetches the
// objects as JSON.
func (l *listing) sort(ctx context.Context, cluster *client.Cluster, responses []*skeinv1.GetResponse, requests []*skeinv1.GetRequest) error {
	if l.sortBy == nil {
		return nil
	}
	known := false
	total := 0
	for i, resp := range responses {
		document := resp.GetDocument()
		if l.Format != skeinv1.Format_FORMAT_JSON {
			request := proto.CloneOf(requests[i])
			request.Format = skeinv1.Format_FORMAT_JSON
			full, err := cluster.Get(ctx, request)
			if err != nil {
				return err
			}
			document = full.GetDocument()
		}
		objects, err := output.SplitList(document)
		if err != nil {
			return err
		}
		found, err := output.SortObjects(objects, l.sortBy)
		if err != nil {
			return err
		}
		known = known || found
		total += len(objects)
		if err := l.reorder(resp, objects); err != nil {
			return err
		}
	}
	if total > 0 && !known {
		return clierr.Usage("list the available fields with -o yaml", "--sort-by: no object has the field %s", l.sortPath)
	}
	return nil
}

// reorder rearranges a response to match the order of objects.
func (l *listing) reorder(resp *skeinv1.GetResponse, objects []json.RawMessage) error {
	if l.table() {
		index := map[string]int{}
		for i, raw := range objects {
			var object struct {
				Metadata struct {
					Namespace string `json:"namespace"`
					Name      string `json:"name"`
				} `json:"metadata"`
			}
			if err := json.Unmarshal(raw, &object); err != nil {
				return fmt.Errorf("decode response: %w", err)
			}
			index[object.Metadata.Namespace+"/"+object.Metadata.Name] = i
		}
		slices.SortStableFunc(resp.GetTable().GetRows(), func(a, b *skeinv1.TableRow) int { return index[a.GetKey()] - index[b.GetKey()] })
		return nil
	}
	if l.Format == skeinv1.Format_FORMAT_NAME {
		var lines []string
		for _, raw := range objects {
			var object struct {
				APIVersion string `json:"apiVersion"`
				Kind       string `json:"kind"`
				Metadata   struct {
					Name string `json:"name"`
				} `json:"metadata"`
			}
			if err := json.Unmarshal(raw, &object); err != nil {
				return fmt.Errorf("decode response: %w", err)
			}
			lines = append(lines, resource.KindInManifest(object.APIVersion, object.Kind)+"/"+object.Metadata.Name+"\n")
		}
		resp.Document = []byte(strings.Join(lines, ""))
		return nil
	}
	if len(objects) < 2 {
		return nil // a single object is not wrapped in a List
	}
	document, err := encodeList(objects)
	if err == nil && l.Format == skeinv1.Format_FORMAT_YAML {
		document, err = output.ToYAML(document)
	}
	resp.Document = document
	return err
}

// merge combines several responses into one document: a JSON List, a YAML stream, or lines of
// names.
func (l *listing) merge(responses []*skeinv1.GetResponse) ([]byte, error) {
	if len(responses) == 1 && (!l.multiple || l.Format != skeinv1.Format_FORMAT_JSON) {
		return responses[0].GetDocument(), nil
	}
	var documents [][]byte
	for _, resp := range responses {
		documents = append(documents, bytes.TrimRight(resp.GetDocument(), "\n"))
	}
	switch l.Format {
	case skeinv1.Format_FORMAT_JSON:
		return mergeJSON(documents)
	case skeinv1.Format_FORMAT_YAML:
		return bytes.Join(documents, []byte("\n---\n")), nil
	default:
		documents = slices.DeleteFunc(documents, func(d []byte) bool { return len(d) == 0 })
		return bytes.Join(documents, []byte("\n")), nil
	}
}

func mergeJSON(documents [][]byte) ([]byte, error) {
	all := []json.RawMessage{}
	for _, document := range documents {
		objects, err := output.SplitList(document)
		if err != nil {
			return nil, err
		}
		all = append(all, objects...)
	}
	return encodeList(all)
}

func encodeList(objects []json.RawMessage) ([]byte, error) {
	raw, err := json.Marshal(struct {
		APIVersion string            `json:"apiVersion"`
		Kind       string            `json:"kind"`
		Items      []json.RawMessage `json:"items"`
	}{"v1", "List", objects})
	if err != nil {
		return nil, fmt.Errorf("encode list: %w", err)
	}
	return output.IndentJSON(raw)
}

// printTables prints one table per kind, combining responses of the same kind.
func (l *listing) printTables(responses []*skeinv1.GetResponse, requests []*skeinv1.GetRequest) error {
	var shown int
	for i := 0; i < len(responses); {
		table := &skeinv1.Table{Columns: responses[i].GetTable().GetColumns()}
		kind := resource.LookupKind(requests[i].GetKind()).Names[0]
		for ; i < len(responses) && slices.Equal(responses[i].GetTable().GetColumns(), table.GetColumns()); i++ {
			if l.showKind && resource.LookupKind(requests[i].GetKind()).Names[0] != kind {
				break
			}
			table.Rows = append(table.Rows, responses[i].GetTable().GetRows()...)
		}
		if len(table.GetRows()) == 0 {
			continue
		}
		if shown > 0 && !l.quiet {
			fmt.Fprintln(l.session.Stdout)
		}
		shown++
		grid := &output.Table{Columns: table.GetColumns(), Now: l.session.Now}
		if err := grid.Print(l.session.Text(), l.header, l.rows(grid, table, kind)); err != nil {
			return err
		}
	}
	if shown == 0 {
		l.printEmpty(requests)
	}
	return nil
}

func (l *listing) rows(grid *output.Table, table *skeinv1.Table, kind string) [][]string {
	var rows [][]string
	for _, row := range table.GetRows() {
		rows = append(rows, l.row(grid, row, kind))
	}
	return rows
}

func (l *listing) row(grid *output.Table, row *skeinv1.TableRow, kind string) []string {
	if l.quiet {
		if index := slices.Index(grid.Columns, "REFERENCE"); index >= 0 && index < len(row.GetCells()) {
			return []string{textutil.Sanitize(row.GetCells()[index])} // users identify images by reference
		}
		name := strings.TrimPrefix(row.GetKey(), "/")
		if !l.AllNamespaces {
			name = path.Base(name)
		}
		return []string{textutil.Sanitize(name)}
	}
	cells := grid.FormatCells(row)
	if index := slices.Index(grid.Columns, "NAME"); l.showKind && index >= 0 && index < len(cells) {
		cells[index] = kind + "/" + cells[index]
	}
	return cells
}

func (l *listing) printEmpty(requests []*skeinv1.GetRequest) {
	if l.quiet {
		return
	}
	k := l.resolveKind(requests[0].GetKind())
	noun := k.Names[0]
	if len(k.Names) > 1 {
		noun = k.Names[1]
	}
	if len(requests) > 1 {
		noun = "objects"
	}
	where := " in namespace " + requests[0].GetNamespace()
	if l.AllNamespaces {
		where = ""
	}
	if k.ClusterScoped {
		where = ""
	}
	fmt.Fprintf(l.session.Stderr, "no %s%s\n", noun, where)
	if where != "" {
		l.emptyNamespace = requests[0].GetNamespace()
	}
	if k.Name == "ReplicaSet" && len(requests) == 1 {
		fmt.Fprintln(l.session.Stderr, "hint: "+l.session.Qualify("Deployments have revisions instead: \"skein rollout history deploy/NAME\", or \"skein get revisions\""))
	}
}

// listing holds the output options for a list of objects.
type listing struct {
	session        *cmdutil.Session
	Format         skeinv1.Format
	custom         *output.CustomFormat // nil for the server's own format
	sortBy         *jsonpath.JSONPath   // nil sorts by name
	sortPath       string               // sortBy as typed
	header         bool
	quiet          bool
	AllNamespaces  bool   // list all namespaces
	showKind       bool   // prefix names with their kind
	changesOnly    bool   // --watch-only
	emptyNamespace string // the namespace in which nothing was found
	multiple       bool   // JSON output is a List, even with one result
	resolveKind    func(word string) resource.Kind
}

func New(s *cmdutil.Session, c *cli.Context) (*listing, error) {
	out := c.String("output")
	if template := c.String("template"); template != "" { // kubectl's older syntax
		out = cmp.Or(out, "go-template") + "=" + template
	}
	format, custom, err := output.ParseFormat(out)
	if err != nil {
		return nil, err
	}
	l := &listing{session: s, Format: format, custom: custom, header: !c.Bool("no-headers"), quiet: c.Bool("quiet"), AllNamespaces: c.Bool("all-namespaces"), changesOnly: c.Bool("watch-only")}
	l.resolveKind = resource.LookupKind
	if l.quiet {
		if c.IsSet("output") {
			return nil, clierr.Usage("", "-q cannot be used with -o")
		}
		l.header = false
	}
	if by := c.String("sort-by"); by != "" {
		if l.sortBy, err = output.ParseRelaxedPath("--sort-by", by); err != nil {
			return nil, err
		}
		l.sortPath = by
	}
	if isWatch(c) && l.sortBy != nil {
		return nil, clierr.Usage("omit -w or --sort-by", "-w prints changes as they happen and cannot sort them")
	}
	return l, nil
}

func isWatch(c *cli.Context) bool { return c.Bool("watch") || c.Bool("watch-only") }

func (l *listing) table() bool {
	return l.Format == skeinv1.Format_FORMAT_UNSPECIFIED || l.Format == skeinv1.Format_FORMAT_WIDE
}

// Run executes the requests and prints the results, or watches for changes with -w.
func Run(s *cmdutil.Session, c *cli.Context, cluster *client.Cluster, requests []*skeinv1.GetRequest) error {
	l, err := New(s, c)
	if err != nil {
		return err
	}
	l.multiple = len(requests) > 1
	l.showKind = c.Bool("show-kind")
	l.resolveKind = func(word string) resource.Kind { return resource.ResolveKind(c.Context, cluster, word) }
	for _, request := range requests {
		request.Format = l.Format
		hasCopies := slices.Contains([]string{"ConfigMap", "Secret"}, resource.LookupKind(request.GetKind()).Name)
		request.WithoutCopies = hasCopies && l.table() && !l.quiet && request.GetName() == ""
		l.showKind = l.showKind || resource.LookupKind(request.GetKind()).Name != resource.LookupKind(requests[0].GetKind()).Name
	}
	if isWatch(c) {
		if len(requests) > 1 {
			return clierr.Usage("", "-w can only watch one kind or one object")
		}
		return l.watch(c.Context, cluster, requests[0])
	}
	var responses []*skeinv1.GetResponse
	var answered []*skeinv1.GetRequest // the request for each response
	var failures []error
	for _, request := range requests {
		resp, err := cluster.Get(c.Context, request)
		var connectErr *connect.Error
		if c.Bool("ignore-not-found") && errors.As(err, &connectErr) && connectErr.Code() == connect.CodeNotFound {
			continue
		}
		if err != nil {
			if len(requests) == 1 || client.IsTransient(err) || c.Context.Err() != nil {
				return err
			}
			failures = append(failures, err) // try the remaining objects
			continue
		}
		responses = append(responses, resp)
		answered = append(answered, request)
	}
	if len(responses) > 0 {
		worst := stalest(responses)
		s.WarnStale(worst.GetAgeMs(), worst.GetNote())
		if err := l.sort(c.Context, cluster, responses, answered); err != nil {
			return err
		}
	}
	if len(responses) > 0 || l.multiple && l.Format == skeinv1.Format_FORMAT_JSON {
		if err := l.Print(responses, answered); err != nil {
			return err
		}
	}
	if l.emptyNamespace != "" {
		s.NoteMissingNamespace(c, l.emptyNamespace)
	}
	copies := int32(0)
	for _, resp := range responses {
		copies += resp.GetCopies()
	}
	if copies == 1 {
		fmt.Fprintln(s.Stderr, "1 immutable copy used by a Deployment revision is hidden; use -o name to list it")
	} else if copies > 0 {
		fmt.Fprintf(s.Stderr, "%d immutable copies used by Deployment revisions are hidden; use -o name to list them\n", copies)
	}
	return clierr.Join(failures)
}

func NewRequest(c *cli.Context, ref *skeinv1.ObjectRef) *skeinv1.GetRequest {
	return &skeinv1.GetRequest{
		Kind: ref.GetKind(), Namespace: ref.GetNamespace(), Name: ref.GetName(), AllNamespaces: c.Bool("all-namespaces"),
		LabelSelector: c.String("selector"), FieldSelector: c.String("field-selector"),
		ManagedFields: c.Bool("show-managed-fields"), ShowLabels: c.Bool("show-labels"), LabelColumns: labelColumns(c),
	}
}

// labelColumns returns the keys given with -L, which may be comma-separated.
func labelColumns(c *cli.Context) []string {
	var keys []string
	for _, text := range c.StringSlice("label-columns") {
		keys = append(keys, strings.Split(text, ",")...)
	}
	return keys
}

// stalest returns the oldest response. An unknown age counts as oldest.
func stalest(responses []*skeinv1.GetResponse) *skeinv1.GetResponse {
	return slices.MaxFunc(responses, func(a, b *skeinv1.GetResponse) int {
		return cmp.Compare(uint64(a.GetAgeMs()), uint64(b.GetAgeMs()))
	})
}

// ListKind implements an alias of "get KIND".
func ListKind(s *cmdutil.Session, c *cli.Context, kind string) error {
	if c.Args().Present() {
		return clierr.UnexpectedArg(c, c.Args().First())
	}
	cluster, err := s.Connect(c)
	if err != nil {
		return err
	}
	ref := &skeinv1.ObjectRef{Kind: kind, Namespace: cluster.Namespace}
	return Run(s, c, cluster, []*skeinv1.GetRequest{NewRequest(c, ref)})
}
