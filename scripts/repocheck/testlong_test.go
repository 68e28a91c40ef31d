package repocheck

import (
	"os"
	"os/exec"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/muster-metrics/muster/scripts/testkit"
)

func TestOnlyAPartThatRanAndPassedIsRecorded(t *testing.T) {
	testkit.Program(t, "git")
	script := readText(t, "../testlong.sh")
	t.Chdir(t.TempDir())
	require.NoError(t, os.Mkdir("scripts", 0o700))
	for name, text := range map[string]string{
		".gitignore":          "build\n",
		"scripts/testlong.sh": script,
		"scripts/programs.sh": "#!/bin/sh\n",
		"scripts/testlong.txt": `good 1 - test -z "$ONLY"
			bad 90 - false
			offline 90 - echo not run: no database
			lacking 90 no-such-program true
			second 1 - true`,
	} {
		require.NoError(t, os.WriteFile(name, []byte(text), 0o700))
	}
	run := func(code int, command string) string {
		cmd := exec.Command("bash", "-c", command)
		cmd.Env = []string{"PATH=" + os.Getenv("PATH")}
		out, _ := cmd.CombinedOutput()
		require.Equal(t, code, cmd.ProcessState.ExitCode(), "%s: %s", command, out)
		return string(out)
	}
	run(0, "git init && git config user.name test && git config user.email test@example.com && git add . && git commit -m test")
	run(2, "ONLY=god scripts/testlong.sh")
	run(1, "ONLY=bad,offline scripts/testlong.sh")
	run(3, "ONLY=offline scripts/testlong.sh")
	run(3, "ONLY=lacking scripts/testlong.sh")
	run(0, "touch uncommitted && ONLY=good scripts/testlong.sh && rm uncommitted")
	require.NotContains(t, run(0, "scripts/testlong.sh ages"), "passed")

	record := submatches(`(git commit .*)`, run(0, "ONLY=good scripts/testlong.sh"))
	require.Regexp(t, `good +passed on .* 0 commits ago\nbad +has no recorded pass`, run(0, "scripts/testlong.sh ages"))
	require.Len(t, record, 1)
	run(0, record[0]+" && rm -r build")
	require.Regexp(t, `good +passed on .* 1 commits ago\nbad +has no recorded pass`, run(0, "scripts/testlong.sh ages"))
	require.Equal(t, []string{"second", "good"}, submatches(`== (\w+)`, run(0, "MINUTES=30 scripts/testlong.sh")))
}
