package postgres

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/btrlog/btrlog/internal/base/input"
)

// section is a mapping in Patroni's configuration. Its values are sections, lists, strings or nil.
type section map[string]any

// at returns an empty section if the path leads to something else.
func (s section) at(path ...string) section {
	for _, key := range path {
		s, _ = s[key].(section)
	}
	return s
}

func (s section) text(key string) string {
	text, _ := s[key].(string)
	return text
}

// isSet follows Python's idea of truth, for the booleans of YAML 1.1.
func (s section) isSet(key string) bool {
	switch strings.ToLower(s.text(key)) {
	case "", "false", "no", "off", "0":
		return false
	}
	return true
}

// patch applies a later file as Patroni does: sections merge, and a null removes a key.
func (s section) patch(later section) {
	for key, value := range later {
		old, hadSection := s[key].(section)
		next, isSection := value.(section)
		switch {
		case value == nil:
			delete(s, key)
		case hadSection && isSection:
			old.patch(next)
		default:
			s[key] = value
		}
	}
}

// errPatroniRefuses marks a configuration with which Patroni does not start.
var errPatroniRefuses = errors.New("is not a configuration that Patroni accepts")

// readPatroni takes a file, or a directory whose YAML files apply in the order of their names.
func readPatroni(path string) (section, error) {
	files := []string{path}
	if info, err := os.Stat(path); err == nil && info.IsDir() {
		if files, err = yamlFilesIn(path); err != nil {
			return nil, err
		}
	}

	config := section{}
	for _, file := range files {
		text, err := input.ReadFile(file)
		if err != nil {
			return nil, err
		}
		next, err := parsePatroni(file, string(text))
		if err != nil {
			return nil, err
		}
		config.patch(next)
	}
	return config, nil
}

func yamlFilesIn(dir string) (files []string, err error) {
	entries, err := os.ReadDir(dir)
	for _, entry := range entries {
		file := filepath.Join(dir, entry.Name())
		info, errStat := os.Stat(file)
		if suffix := filepath.Ext(file); errStat == nil && !info.IsDir() && (suffix == ".yml" || suffix == ".yaml") {
			files = append(files, file)
		}
	}
	return files, err
}

// parsePatroni calls the text by the given name.
func parsePatroni(name, text string) (section, error) {
	config, err := parseSection(text)
	if err != nil {
		return nil, fmt.Errorf("%s %w: %w", name, errPatroniRefuses, err)
	}
	return config, nil
}

func parseSection(text string) (section, error) {
	decoder := yaml.NewDecoder(strings.NewReader(text))
	var document, second yaml.Node
	if err := decoder.Decode(&document); err != nil && !errors.Is(err, io.EOF) {
		return nil, err
	}
	if len(document.Content) == 0 || document.Content[0].Kind != yaml.MappingNode {
		return nil, errors.New("it has no settings")
	}
	if err := decoder.Decode(&second); !errors.Is(err, io.EOF) {
		return nil, errors.New("it has more than one YAML document")
	}

	c := converter{left: maxYAMLValues}
	return c.mapping(document.Content[0])
}

// maxYAMLValues ends aliases that contain themselves, or that multiply each other.
const maxYAMLValues = 100_000

// converter reads a document as Patroni's parser does. The library's own decoding refuses a key
// that is repeated, whereas Patroni silently takes the last one.
type converter struct{ left int }

func (c *converter) value(node *yaml.Node) (any, error) {
	c.left--
	if c.left < 0 {
		return nil, errors.New("its aliases expand without end")
	}
	switch {
	case node.Kind == yaml.AliasNode:
		return c.value(node.Alias)
	case !strings.HasPrefix(node.ShortTag(), "!!"):
		return nil, fmt.Errorf("line %d has the unknown tag %s", node.Line, node.Tag)
	case node.Kind == yaml.MappingNode:
		return c.mapping(node)
	case node.Kind == yaml.SequenceNode:
		return c.list(node)
	case node.ShortTag() == "!!null":
		return nil, nil
	}
	return node.Value, nil
}

func (c *converter) list(node *yaml.Node) (items []any, err error) {
	items = make([]any, len(node.Content))
	for i := 0; i < len(items) && err == nil; i++ {
		items[i], err = c.value(node.Content[i])
	}
	return items, err
}

// mapping lets a section's own keys override those that "<<" brings in.
func (c *converter) mapping(node *yaml.Node) (section, error) {
	merged, own := section{}, section{}
	for i := 0; i+1 < len(node.Content); i += 2 {
		key := node.Content[i]
		value, err := c.value(node.Content[i+1])
		if err != nil {
			return nil, err
		}
		if key.ShortTag() != "!!merge" {
			own[key.Value] = value
			continue
		}

		sources, isList := value.([]any)
		if !isList {
			sources = []any{value}
		}
		for k := len(sources) - 1; k >= 0; k-- { // The first one wins.
			source, ok := sources[k].(section)
			if !ok {
				return nil, fmt.Errorf("line %d merges something that is no mapping", key.Line)
			}
			maps.Copy(merged, source)
		}
	}
	maps.Copy(merged, own)
	return merged, nil
}
