package printer

import (
	"fmt"
	"strings"

	"github.com/skein-dev/skein/agent/object/kind"
	"github.com/skein-dev/skein/internal/text/printable"
)

// A page builds text from blocks of "key: value" lines. Blocks are indented under titles, and the
// values of a block are aligned.
type page struct {
	out    strings.Builder
	indent int
	block  [][2]string // buffered until the widest key is known
}

// String returns the page so far.
func (p *page) String() string {
	p.flush()
	return p.out.String()
}

// put adds a line to the block.
func (p *page) put(key, value string) {
	p.block = append(p.block, [2]string{key + ":", value})
}

// putList adds a key with several values, one per line.
func (p *page) putList(key string, values []string) {
	if len(values) == 0 {
		p.put(key, kind.None)
		return
	}
	p.put(key, values[0])
	for _, v := range values[1:] {
		p.block = append(p.block, [2]string{"", v})
	}
}

// title starts a nested block, which end closes.
func (p *page) title(text string) {
	p.flush()
	p.raw(text + ":")
	p.indent += 2
}

func (p *page) end() {
	p.flush()
	p.indent -= 2
}

func (p *page) line(format string, args ...any) {
	p.flush()
	p.raw(fmt.Sprintf(format, args...))
}

// raw writes one line. It escapes all control characters except tabs, because the contents of a
// file may be indented with tabs.
func (p *page) raw(text string) {
	parts := strings.Split(text, "\t")
	for i := range parts {
		parts[i] = printable.Escape(parts[i])
	}
	text = strings.Join(parts, "\t")
	p.out.WriteString(strings.Repeat(" ", p.indent) + strings.TrimRight(text, " ") + "\n")
}

func (p *page) flush() {
	rows := make([][]string, len(p.block))
	for i, b := range p.block {
		rows[i] = b[:]
	}
	p.block = nil
	p.table(rows)
}

// table writes aligned columns separated by two spaces.
func (p *page) table(rows [][]string) {
	if len(p.block) > 0 {
		p.flush()
	}
	for _, line := range kind.Rows(rows) {
		p.raw(line)
	}
}
