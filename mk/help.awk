# Prints the targets that have a ## comment, in groups.
# groups is "TITLE=TARGET TARGET;TITLE=..."; rest is the title of all other targets.
function show(target) {
	printf "  %-26s%s\n", target, text[target]
	delete text[target]
}

/^[a-z-]+:.*## / {
	target = substr($0, 1, index($0, ":") - 1)
	text[target] = substr($0, index($0, "## ") + 3)
	order[++targets] = target
}

END {
	count = split(groups, group, ";")
	for (i = 1; i <= count; i++) {
		split(group[i], part, "=")
		print part[1]
		members = split(part[2], member, " ")
		for (j = 1; j <= members; j++) show(member[j])
		print ""
	}
	print rest
	for (i = 1; i <= targets; i++) if (order[i] in text) show(order[i])
}
