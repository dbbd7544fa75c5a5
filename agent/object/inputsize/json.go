package inputsize

import (
	"strings"

	jsonpatch "gopkg.in/evanphx/json-patch.v4"
)

// JSON measures JSON text. It does not validate the text, and it stops at MaxDepth. A decoder's
// tokenizer would allocate for every value, and every write passes through here.
func JSON(data []byte) Size {
	var s Size
	s.json(Position{}, data)
	return s
}

func (s *Size) json(at Position, data []byte) {
	type container struct {
		Position
		mapping bool
	}
	var open []container
	text := string(data)
	wantKey := false
	for i := 0; i < len(text) && s.Depth <= MaxDepth; {
		start := i
		i++
		switch text[start] {
		case ' ', '\t', '\r', '\n', ':':
		case '{':
			s.Mapping(at)
			open = append(open, container{at, true})
			wantKey = true
			at = at.Field("")
		case '[':
			s.List(at)
			open = append(open, container{at, false})
			wantKey = false
			at = at.Item()
		case '}', ']':
			if len(open) > 0 {
				at = open[len(open)-1].Position
				open = open[:len(open)-1]
			}
			wantKey = false
		case ',':
			wantKey = len(open) > 0 && open[len(open)-1].mapping
		case '"':
			end := closingQuote(text, i)
			if wantKey {
				at = open[len(open)-1].Field(text[i:end])
				wantKey = false
			} else {
				s.Scalar(at, text[i:end])
			}
			i = end + 1
		default:
			if n := strings.IndexAny(text[i:], `{}[],:" `+"\t\r\n"); n >= 0 {
				i += n
			} else {
				i = len(text)
			}
			if text[start] == 'n' {
				s.Mapping(at)
			} else {
				s.Scalar(at, text[start:i])
			}
		}
	}
}

// closingQuote returns the index at which the string whose content starts at i ends.
func closingQuote(text string, i int) int {
	for ; i < len(text) && text[i] != '"'; i++ {
		if text[i] == '\\' {
			i++
		}
	}
	return min(i, len(text))
}

// MaxCopied limits the bytes that the "copy" operations of a JSON patch add. Each operation can
// double the object, and the bytes may all be empty list items.
const MaxCopied = MaxMemory / (perValue + perMapping + perItem) * len("{},")

// JSONPatch returns the memory that the operations of a JSON patch need in addition to the patch
// and the object. It returns an [*Error] if they can nest the object too deeply. The caller must
// have checked the size of the text, and must apply the patch with the limit MaxCopied.
func JSONPatch(text []byte) (memory int, err error) {
	ops, err := jsonpatch.DecodePatch(text)
	if err != nil {
		return 0, nil //nolint:nilerr // applying the patch reports the error
	}
	deepened := 0
	for _, op := range ops {
		path, _ := op.Path() // as above
		from, _ := op.From()
		to, source := strings.Count(path, "/"), strings.Count(from, "/")
		switch op.Kind() {
		case "copy":
			memory = MaxMemory
			fallthrough
		case "move":
			deepened += max(0, to-source)
		}
		if max(to, source, deepened) > MaxDepth {
			return 0, errorf("can nest the object more than %d levels deep", MaxDepth)
		}
	}
	return memory, nil
}
