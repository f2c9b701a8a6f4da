// Command sentences prints a random sample of the project's sentences for a readability review.
//
// Usage:
//
//	sentences [-seed 1] [-n 40] [root]
//
// The sample is drawn in equal parts from three sources:
//   - godoc: package comments and the comments of exported declarations, in all modules
//   - help: docs/CLI.md, including flag descriptions
//   - docs: all other Markdown files
//
// Headings, code blocks and fragments without final punctuation are skipped. The same seed and tree
// always give the same sample.
package main

import (
	"cmp"
	"flag"
	"fmt"
	"go/ast"
	"log"
	"math/rand/v2"
	"os"
	"regexp"
	"strings"

	"github.com/btrlog/btrlog/internal/lint"
)

const (
	helpFile = "docs/CLI.md"
	minWords = 4
)

var (
	listItem    = regexp.MustCompile(`^\s*([-*]|\d+\.) +`)
	sentenceEnd = regexp.MustCompile(`[.?!][)"*]*$`)
	abbreviated = regexp.MustCompile(`\b(e\.g|i\.e|vs|cf|al|Fig)\.$|\.\.|^\.$`)
)

type sentence struct {
	file string
	line int
	text string
}

func main() {
	seed := flag.Uint64("seed", 1, "seed of the random sample")
	n := flag.Int("n", 40, "number of sentences")
	flag.Parse()
	tree, err := lint.Load(os.DirFS(cmp.Or(flag.Arg(0), ".")))
	if err != nil {
		log.Fatal(err)
	}
	godoc, help, docs := extract(tree)
	fmt.Printf("Seed %d. Sentences available: %d in godoc, %d in help, %d in docs.\n",
		*seed, len(godoc), len(help), len(docs))
	for i, s := range draw(*seed, *n, godoc, help, docs) {
		fmt.Printf("\n%d. %s:%d\n   %s\n", i+1, s.file, s.line, s.text)
	}
}

// draw shuffles the sources and picks up to n distinct sentences from them in turn.
func draw(seed uint64, n int, sources ...[]sentence) []sentence {
	random := rand.New(rand.NewPCG(seed, 0))
	longest := 0
	for _, s := range sources {
		random.Shuffle(len(s), func(i, j int) { s[i], s[j] = s[j], s[i] })
		longest = max(longest, len(s))
	}
	var sample []sentence
	seen := make(map[string]bool)
	for i := range longest {
		for _, s := range sources {
			if i < len(s) && len(sample) < n && !seen[s[i].text] {
				seen[s[i].text] = true
				sample = append(sample, s[i])
			}
		}
	}
	return sample
}

// extract returns all sentences of the tree, by source.
func extract(tree *lint.Tree) (godoc, help, docs []sentence) {
	for _, f := range tree.Files {
		switch {
		case f.Path == helpFile:
			help = fromMarkdown(f)
		case strings.HasSuffix(f.Path, ".md"):
			docs = append(docs, fromMarkdown(f)...)
		case f.AST != nil && !f.Test():
			godoc = append(godoc, fromGo(tree, f)...)
		}
	}
	return godoc, help, docs
}

// fromGo returns the sentences that go doc shows for f. It prunes the file's syntax tree.
func fromGo(tree *lint.Tree, f *lint.File) []sentence {
	s := splitter{file: f.Path}
	if f.AST.Name.Name == "main" {
		f.AST.Decls = nil
	}
	ast.FileExports(f.AST)
	ast.Inspect(f.AST, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.BlockStmt:
			return false
		case *ast.FuncDecl:
			return n.Recv == nil || ast.IsExported(lint.Receiver(n.Recv.List[0].Type))
		case *ast.CommentGroup:
			for _, c := range n.List {
				text, ok := strings.CutPrefix(c.Text, "// ")
				if !ok {
					text = "" // a blank line, a code block or a directive
				}
				s.add(tree.Line(c), text)
			}
			s.discard()
		}
		return true
	})
	return s.sentences
}

func fromMarkdown(f *lint.File) []sentence {
	s := splitter{file: f.Path}
	fenced := false
	for i, line := range strings.Split(string(f.Text), "\n") {
		text := strings.TrimSpace(line)
		switch {
		case strings.HasPrefix(text, "```"):
			fenced = !fenced
			s.discard()
		case fenced, strings.HasPrefix(text, "<!--"), strings.HasPrefix(line, "    ") && len(s.words) == 0:
			s.discard()
		case f.Path == helpFile && strings.HasPrefix(text, "| `-"):
			// A flag description is read as one unit, together with its flag.
			text = strings.Replace(strings.Trim(text, "| "), " | ", ": ", 1)
			s.sentences = append(s.sentences, sentence{f.Path, i + 1, text})
		case strings.HasPrefix(text, "|"):
			for cell := range strings.SplitSeq(strings.Trim(text, "| "), " | ") {
				s.add(i+1, cell)
				s.discard()
			}
		default:
			s.add(i+1, strings.TrimPrefix(text, ">"))
		}
	}
	return s.sentences
}

// splitter assembles sentences from consecutive lines.
type splitter struct {
	file      string
	start     int      // line on which the unfinished sentence began
	words     []string // the unfinished sentence
	sentences []sentence
}

func (s *splitter) discard() { s.words = nil }

func (s *splitter) add(line int, text string) {
	if text == "" || text[0] == '#' {
		s.discard()
		return
	}
	if marker := listItem.FindString(text); marker != "" {
		s.discard()
		text = text[len(marker):]
	}
	for word := range strings.FieldsSeq(text) {
		if len(s.words) == 0 {
			s.start = line
		}
		s.words = append(s.words, word)
		if sentenceEnd.MatchString(word) && !abbreviated.MatchString(word) {
			if len(s.words) >= minWords {
				s.sentences = append(s.sentences, sentence{s.file, s.start, strings.Join(s.words, " ")})
			}
			s.discard()
		}
	}
}
