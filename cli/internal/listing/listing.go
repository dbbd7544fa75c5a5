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

func (l *listing) Print(answers []*skeinv1.GetResponse, requests []*skeinv1.GetRequest) error {
	if l.table() {
		return l.printTables(answers, requests)
	}
	document, err := l.merge(answers)
	if err != nil {
		return err
	}
	if l.shape != nil {
		g := &output.Table{Now: l.session.Now}
		for _, column := range l.shape.Columns {
			g.Columns = append(g.Columns, column.Name)
		}
		return l.printShape(g, l.header, document)
	}
	_, err = l.session.Stdout.Write(textutil.EnsureNewline(document))
	return err
}

// printShape prints objects as the person wants them. What a template leads to is
// for a program as it is; on a terminal it cannot move the cursor.
func (l *listing) printShape(g *output.Table, header bool, document []byte) error {
	if len(l.shape.Columns) == 0 {
		text, err := l.shape.Render(document)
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
	rows, err := l.shape.Rows(objects)
	if err != nil {
		return err
	}
	return g.Print(l.session.Stdout, header, rows)
}

// sort puts what came into the order of --sort-by. Tables do not hold the values
// to compare, so these are asked for.
func (l *listing) sort(ctx context.Context, cluster *client.Cluster, answers []*skeinv1.GetResponse, requests []*skeinv1.GetRequest) error {
	if l.sortBy == nil {
		return nil
	}
	known, total := false, 0
	for i, answer := range answers {
		document := answer.GetDocument()
		if l.Format != skeinv1.Format_FORMAT_JSON {
			ask := proto.CloneOf(requests[i])
			ask.Format = skeinv1.Format_FORMAT_JSON
			whole, err := cluster.Get(ctx, ask)
			if err != nil {
				return err
			}
			document = whole.GetDocument()
		}
		objects, err := output.SplitList(document)
		if err != nil {
			return err
		}
		some, err := output.SortObjects(objects, l.sortBy)
		if err != nil {
			return err
		}
		known, total = known || some, total+len(objects)
		if err := l.ordered(answer, objects); err != nil {
			return err
		}
	}
	if total > 0 && !known {
		return clierr.Usage("see what they have with -o yaml", "--sort-by: no object here has a field %s", l.sortPath)
	}
	return nil
}

// ordered gives an answer the order of objects.
func (l *listing) ordered(answer *skeinv1.GetResponse, objects []json.RawMessage) error {
	if l.table() {
		at := map[string]int{}
		for i, raw := range objects {
			var object struct {
				Metadata struct {
					Namespace string `json:"namespace"`
					Name      string `json:"name"`
				} `json:"metadata"`
			}
			if err := json.Unmarshal(raw, &object); err != nil {
				return fmt.Errorf("read the answer: %w", err)
			}
			at[object.Metadata.Namespace+"/"+object.Metadata.Name] = i
		}
		slices.SortStableFunc(answer.GetTable().GetRows(), func(a, b *skeinv1.TableRow) int { return at[a.GetKey()] - at[b.GetKey()] })
		return nil
	}
	if l.Format == skeinv1.Format_FORMAT_NAME {
		var lines []string
		for _, raw := range objects {
			var object struct {
				Kind     string `json:"kind"`
				Metadata struct {
					Name string `json:"name"`
				} `json:"metadata"`
			}
			if err := json.Unmarshal(raw, &object); err != nil {
				return fmt.Errorf("read the answer: %w", err)
			}
			lines = append(lines, strings.ToLower(object.Kind)+"/"+object.Metadata.Name+"\n")
		}
		answer.Document = []byte(strings.Join(lines, ""))
		return nil
	}
	if len(objects) < 2 {
		return nil // one object is no List
	}
	document, err := listOf(objects)
	if err == nil && l.Format == skeinv1.Format_FORMAT_YAML {
		document, err = output.ToYAML(document)
	}
	answer.Document = document
	return err
}

// merge makes one document of several answers: one List of JSON, a stream of
// YAML, lines of names.
func (l *listing) merge(answers []*skeinv1.GetResponse) ([]byte, error) {
	if len(answers) == 1 && (!l.several || l.Format != skeinv1.Format_FORMAT_JSON) {
		return answers[0].GetDocument(), nil
	}
	var documents [][]byte
	for _, answer := range answers {
		documents = append(documents, bytes.TrimRight(answer.GetDocument(), "\n"))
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
	return listOf(all)
}

func listOf(objects []json.RawMessage) ([]byte, error) {
	raw, err := json.Marshal(struct {
		APIVersion string            `json:"apiVersion"`
		Kind       string            `json:"kind"`
		Items      []json.RawMessage `json:"items"`
	}{"v1", "List", objects})
	if err != nil {
		return nil, fmt.Errorf("encode the list: %w", err)
	}
	return output.IndentJSON(raw)
}

// printTables draws a table per kind; answers about one kind share theirs.
func (l *listing) printTables(answers []*skeinv1.GetResponse, requests []*skeinv1.GetRequest) error {
	var shown int
	for i := 0; i < len(answers); {
		table := &skeinv1.Table{Columns: answers[i].GetTable().GetColumns()}
		word := resource.LookupKind(requests[i].GetKind()).Names[0]
		for ; i < len(answers) && slices.Equal(answers[i].GetTable().GetColumns(), table.GetColumns()); i++ {
			if l.many && resource.LookupKind(requests[i].GetKind()).Names[0] != word {
				break
			}
			table.Rows = append(table.Rows, answers[i].GetTable().GetRows()...)
		}
		if len(table.GetRows()) == 0 {
			continue
		}
		if shown > 0 && !l.quiet {
			fmt.Fprintln(l.session.Stdout)
		}
		shown++
		g := &output.Table{Columns: table.GetColumns(), Now: l.session.Now}
		if err := g.Print(l.session.Stdout, l.header, l.rows(g, table, word)); err != nil {
			return err
		}
	}
	if shown == 0 {
		l.nothing(requests)
	}
	return nil
}

func (l *listing) rows(g *output.Table, table *skeinv1.Table, word string) [][]string {
	var rows [][]string
	for _, row := range table.GetRows() {
		rows = append(rows, l.row(g, row, word))
	}
	return rows
}

func (l *listing) row(g *output.Table, row *skeinv1.TableRow, word string) []string {
	if l.quiet {
		if at := slices.Index(g.Columns, "REFERENCE"); at >= 0 && at < len(row.GetCells()) {
			return []string{textutil.Sanitize(row.GetCells()[at])} // which is what people call an image
		}
		name := strings.TrimPrefix(row.GetKey(), "/")
		if !l.All {
			name = path.Base(name)
		}
		return []string{textutil.Sanitize(name)}
	}
	cells := g.FormatCells(row)
	if at := slices.Index(g.Columns, "NAME"); l.many && at >= 0 && at < len(cells) {
		cells[at] = word + "/" + cells[at]
	}
	return cells
}

func (l *listing) nothing(requests []*skeinv1.GetRequest) {
	if l.quiet {
		return
	}
	k := resource.LookupKind(requests[0].GetKind())
	what := k.Names[0]
	if len(k.Names) > 1 {
		what = k.Names[1]
	}
	if len(requests) > 1 {
		what = "objects"
	}
	where := " in namespace " + requests[0].GetNamespace()
	if l.All {
		where = ""
	}
	if k.ClusterScoped {
		where = ""
	}
	fmt.Fprintf(l.session.Stderr, "no %s%s\n", what, where)
	if where != "" {
		l.emptied = requests[0].GetNamespace()
	}
	if k.Name == "ReplicaSet" && len(requests) == 1 {
		fmt.Fprintln(l.session.Stderr, "hint: "+l.session.Qualify("Deployments have revisions instead: \"skein rollout history deploy/NAME\", or \"skein get revisions\""))
	}
}

// listing is how a person wants to see objects.
type listing struct {
	session     *cmdutil.Session
	Format      skeinv1.Format
	shape       *output.CustomFormat // nil: as the server writes it
	sortBy      *jsonpath.JSONPath   // nil: by name
	sortPath    string               // as it was typed
	header      bool
	quiet       bool
	All         bool   // namespaces
	many        bool   // kinds: rows say which
	changesOnly bool   // of a watch
	emptied     string // the namespace in which nothing was found
	several     bool   // requests: their JSON is a List, however many are there
}

func New(s *cmdutil.Session, c *cli.Context) (*listing, error) {
	out := c.String("output")
	if template := c.String("template"); template != "" { // kubectl's older way to write it
		out = cmp.Or(out, "go-template") + "=" + template
	}
	format, shape, err := output.ParseFormat(out)
	if err != nil {
		return nil, err
	}
	l := &listing{session: s, Format: format, shape: shape, header: !c.Bool("no-headers"), quiet: c.Bool("quiet"), All: c.Bool("all-namespaces"), changesOnly: c.Bool("watch-only")}
	if l.quiet {
		if c.IsSet("output") {
			return nil, clierr.Usage("", "-q prints names alone; it does not go with -o")
		}
		l.header = false
	}
	if by := c.String("sort-by"); by != "" {
		if l.sortBy, err = output.ParseRelaxedPath("--sort-by", by); err != nil {
			return nil, err
		}
		l.sortPath = by
	}
	if watches(c) && l.sortBy != nil {
		return nil, clierr.Usage("leave out -w, or --sort-by", "-w prints changes as they come: not sorted")
	}
	return l, nil
}

func watches(c *cli.Context) bool { return c.Bool("watch") || c.Bool("watch-only") }

func (l *listing) table() bool {
	return l.Format == skeinv1.Format_FORMAT_UNSPECIFIED || l.Format == skeinv1.Format_FORMAT_WIDE
}

// Run answers requests, once or for as long as they are watched.
func Run(s *cmdutil.Session, c *cli.Context, cluster *client.Cluster, requests []*skeinv1.GetRequest) error {
	l, err := New(s, c)
	if err != nil {
		return err
	}
	l.several, l.many = len(requests) > 1, c.Bool("show-kind")
	for _, request := range requests {
		request.Format = l.Format
		kept := slices.Contains([]string{"ConfigMap", "Secret"}, resource.LookupKind(request.GetKind()).Name)
		request.WithoutCopies = kept && l.table() && !l.quiet && request.GetName() == ""
		l.many = l.many || resource.LookupKind(request.GetKind()).Name != resource.LookupKind(requests[0].GetKind()).Name
	}
	if watches(c) {
		if len(requests) > 1 {
			return clierr.Usage("", "-w follows one kind, or one object")
		}
		return l.watch(c.Context, cluster, requests[0])
	}
	var answers []*skeinv1.GetResponse
	var asked []*skeinv1.GetRequest // of each answer
	var failures []error
	for _, request := range requests {
		answer, err := cluster.Get(c.Context, request)
		var refused *connect.Error
		if c.Bool("ignore-not-found") && errors.As(err, &refused) && refused.Code() == connect.CodeNotFound {
			continue
		}
		if resource.IsUnknownKind(c, request.GetKind(), err) {
			continue
		}
		if err != nil {
			if len(requests) == 1 || client.IsTransient(err) || c.Context.Err() != nil {
				return err
			}
			failures = append(failures, err) // the others may be there
			continue
		}
		answers, asked = append(answers, answer), append(asked, request)
	}
	if len(answers) > 0 {
		worst := stalest(answers)
		s.WarnStale(worst.GetAgeMs(), worst.GetNote())
		if l.table() && lacksLabels(answers[0].GetTable().GetColumns(), asked[0]) {
			fmt.Fprintln(s.Stderr, "warning: the leader has an older build, which shows no labels")
		}
		if err := l.sort(c.Context, cluster, answers, asked); err != nil {
			return err
		}
	}
	if len(answers) > 0 || l.several && l.Format == skeinv1.Format_FORMAT_JSON {
		if err := l.Print(answers, asked); err != nil {
			return err
		}
	}
	if l.emptied != "" {
		s.NoteMissingNamespace(c, l.emptied)
	}
	copies := int32(0)
	for _, answer := range answers {
		copies += answer.GetCopies()
	}
	if copies > 0 {
		fmt.Fprintf(s.Stderr, "left out: %d immutable copies that revisions keep; -o name lists them, too\n", copies)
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

// labelColumns are those of -L, which takes several as "a,b" too.
func labelColumns(c *cli.Context) []string {
	var keys []string
	for _, text := range c.StringSlice("label-columns") {
		keys = append(keys, strings.Split(text, ",")...)
	}
	return keys
}

// lacksLabels reports whether an older build has drawn a table without the labels that
// were asked for.
func lacksLabels(columns []string, request *skeinv1.GetRequest) bool {
	if keys := request.GetLabelColumns(); len(keys) > 0 && !slices.Contains(columns, strings.ToUpper(path.Base(keys[0]))) {
		return true
	}
	return request.GetShowLabels() && !slices.Contains(columns, "LABELS")
}

// stalest is the answer of which to warn: one of unknown age before the oldest.
func stalest(answers []*skeinv1.GetResponse) *skeinv1.GetResponse {
	return slices.MaxFunc(answers, func(a, b *skeinv1.GetResponse) int {
		return cmp.Compare(uint64(a.GetAgeMs()), uint64(b.GetAgeMs())) //nolint:gosec // what is below 0 is meant to be the greatest
	})
}

// ListKind is "get KIND" under another name.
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
