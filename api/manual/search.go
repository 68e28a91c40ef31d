package manual

import (
	"cmp"
	"math"
	"regexp"
	"slices"
	"strings"
	"unicode"
)

const (
	// maxQueryBytes limits the work of a search, which needs no credential.
	maxQueryBytes = 200
	maxResults    = 20
	excerptWords  = 32

	// A term in a heading, and the whole query in a text, weigh this much more than a term in a text.
	headingWeight = 3
	phraseWeight  = 2
	// leadWeight ranks "Back up a cluster" above "Restore a backup": a heading's first word names its task.
	leadWeight = 0.5
)

// partWeights ranks remedies and recipes above the reference, which has the weight 1.
var partWeights = map[string]float64{"Troubleshoot": 1.6, "Start": 1.3, "Guides": 1.3, internals: 0.7}

var stopWords = strings.Fields("a an and are can do does for how i in is make my of on or the to what why")

// compounds joins the verbs whose noun is one word, so that "backup" matches "back up".
var compounds = regexp.MustCompile(`\b(back|set|clean|roll|fail|take)(?:s|ed|ing)?[ -](up|back|over)\b`)

// aliases maps a page and a term in one of its headings to the words that users of other systems search for.
var aliases = map[string]string{"send.md script": "push pushgateway gateway cron batch"}

func isWordRune(r rune) bool { return unicode.IsLetter(r) || unicode.IsDigit(r) }

// termsOf returns the stems of a text's words.
func termsOf(text string) (terms []string) {
	text = compounds.ReplaceAllString(strings.ToLower(text), "$1$2")
	for word := range strings.FieldsFuncSeq(text, func(r rune) bool { return !isWordRune(r) }) {
		if !slices.Contains(stopWords, word) {
			terms = append(terms, stem(word))
		}
	}
	return terms
}

// stem removes English endings, so that "doubled sums" matches "double sum".
func stem(word string) string {
	if rest, found := strings.CutSuffix(word, "ies"); found {
		return rest + "y"
	}
	for _, ending := range []string{"s", "ing", "ed", "e", "s"} {
		if rest := strings.TrimSuffix(word, ending); len(rest) >= 3 {
			word = rest
		}
	}
	return word
}

func (s *section) index() {
	heading := s.Heading
	for _, term := range termsOf(s.Heading) {
		heading += " " + aliases[s.Page.Path+" "+term]
	}
	s.headingTerms = termsOf(heading)
	s.terms = map[string]int{}
	for _, term := range termsOf(s.Page.Title + " " + heading + " " + s.text) {
		s.terms[term]++
	}
}

type result struct {
	*section
	Excerpt []word
	score   float64
}

type word struct {
	Text    string
	Matches bool
}

func byScore(x, y result) int { return cmp.Compare(y.score, x.score) }

func internalsLast(x, y result) int {
	switch {
	case (x.Page.Part == internals) == (y.Page.Part == internals):
		return 0
	case x.Page.Part == internals:
		return 1
	}
	return -1
}

// search returns the sections that best match a query. Sections about internals follow all others.
func (b *book) search(query string) (found []result) {
	terms := termsOf(query)
	rarity := make([]float64, len(terms))
	for i, term := range terms {
		sections := 1.0
		for _, s := range b.sections {
			sections += float64(min(s.terms[term], 1))
		}
		rarity[i] = math.Log(1 + float64(len(b.sections))/sections)
	}
	for _, s := range b.sections {
		if score := s.score(query, terms, rarity); score > 0 {
			found = append(found, result{section: s, score: score})
		}
	}
	slices.SortStableFunc(found, byScore)
	found = found[:min(len(found), maxResults)]
	slices.SortStableFunc(found, internalsLast)
	for i := range found {
		found[i].Excerpt = found[i].excerpt(terms)
	}
	return found
}

// score favours rare terms, terms in the heading, and sections that have all terms.
func (s *section) score(query string, terms []string, rarity []float64) float64 {
	var sum, share float64
	for i, term := range terms {
		count := float64(s.terms[term])
		weight := count / (count + 1)
		if slices.Contains(s.headingTerms, term) {
			weight += headingWeight
		}
		if i == 0 && slices.Index(s.headingTerms, term) == 0 {
			weight += leadWeight
		}
		sum += weight * rarity[i]
		share += min(count, 1) / float64(len(terms))
	}
	if len(terms) > 1 && strings.Contains(s.text, query) {
		sum += phraseWeight * slices.Max(rarity)
	}
	return sum * share * share * cmp.Or(partWeights[s.Page.Part], 1)
}

// excerpt returns the start of the section if its heading matches, and otherwise the words around the first match.
func (s *section) excerpt(terms []string) (out []word) {
	matches := func(text string) bool {
		return slices.ContainsFunc(termsOf(text), func(term string) bool { return slices.Contains(terms, term) })
	}
	words := strings.Fields(s.text)
	if !matches(s.Heading) {
		words = words[max(slices.IndexFunc(words, matches)-excerptWords/4, 0):]
	}
	for _, text := range words[:min(len(words), excerptWords)] {
		out = append(out, word{text, matches(text)})
	}
	return out
}
