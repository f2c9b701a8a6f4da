package lint

import (
	"fmt"
	"io/fs"
	"iter"
	"path"
	"regexp"
	"strings"
)

var (
	markdownLink = regexp.MustCompile(`\]\(([^()\s]+)\)`)
	inlineCode   = regexp.MustCompile("`[^`]*`")
	// pagePath matches a page of the manual as errors, help texts and alerts name it.
	pagePath = regexp.MustCompile(`\b(?:docs|integrations|bindings|lst|test)/[\w/-]+\.md(?:#[\w-]+)?`)
	heading  = regexp.MustCompile(`^#+ (.*)`)
	// notInAnchor matches what the hosts of repositories drop from a heading to make its anchor.
	notInAnchor = regexp.MustCompile(`\]\([^()]*\)|[^\pL\pN_ -]`)
)

// Links reports links in documents that lead to no file or to no heading. It does the same for the
// pages that any other file names, except for tests, which may make up their own.
func Links(t *Tree) []string {
	anchors := make(map[string]bool)
	for _, f := range t.Files {
		if path.Ext(f.Path) == ".md" {
			addAnchors(anchors, f)
		}
	}

	var problems []string
	for _, f := range t.Files {
		for number, target := range targets(f) {
			file, _, toHeading := strings.Cut(target, "#")
			_, err := fs.Stat(t.fsys, file)
			switch {
			case err != nil:
				problems = append(problems, fmt.Sprintf("%s:%d: %s is not in the repository; correct the link",
					f.Path, number, file))
			case toHeading && !anchors[target]:
				problems = append(problems, fmt.Sprintf("%s:%d: %s is no heading; correct the link",
					f.Path, number, target))
			}
		}
	}
	return problems
}

// targets yields each link of a file with its line. The paths are relative to the root.
func targets(f *File) iter.Seq2[int, string] {
	if path.Ext(f.Path) == ".md" {
		return linksOf(f)
	}
	return func(yield func(int, string) bool) {
		if f.Test() {
			return
		}
		for number, line := range f.lines {
			for _, page := range pagePath.FindAllString(line, -1) {
				if !yield(number, page) {
					return
				}
			}
		}
	}
}

func linksOf(document *File) iter.Seq2[int, string] {
	return func(yield func(int, string) bool) {
		for number, line := range document.outsideCode {
			for _, link := range markdownLink.FindAllStringSubmatch(inlineCode.ReplaceAllString(line, ""), -1) {
				target := link[1]
				switch {
				case strings.Contains(target, ":"): // a URL
					continue
				case strings.HasPrefix(target, "#"):
					target = document.Path + target
				default:
					target = path.Join(document.Dir(), target)
				}
				if !yield(number, target) {
					return
				}
			}
		}
	}
}

// addAnchors adds "PATH#ANCHOR" for each heading of a document. A repeated heading gets a number,
// and a directory has the headings of its README.
func addAnchors(anchors map[string]bool, document *File) {
	repeats := make(map[string]int)
	for _, line := range document.outsideCode {
		match := heading.FindStringSubmatch(line)
		if match == nil {
			continue
		}
		name := strings.ReplaceAll(notInAnchor.ReplaceAllString(strings.ToLower(match[1]), ""), " ", "-")
		anchor := "#" + name
		if repeats[name] > 0 {
			anchor += fmt.Sprint("-", repeats[name])
		}
		repeats[name]++

		anchors[document.Path+anchor] = true
		if path.Base(document.Path) == "README.md" {
			anchors[document.Dir()+anchor] = true
		}
	}
}

// outsideCode yields the numbered lines of a document that are in no fenced block.
func (f *File) outsideCode(yield func(int, string) bool) {
	fenced := false
	for number, line := range f.lines {
		if strings.HasPrefix(strings.TrimSpace(line), "```") {
			fenced = !fenced
		} else if !fenced && !yield(number, line) {
			return
		}
	}
}
