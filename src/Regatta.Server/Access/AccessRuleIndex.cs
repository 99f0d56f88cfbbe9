using System.Collections.Immutable;
using Regatta.Server.Calls;

namespace Regatta.Server.Access;

/// <summary>Finds a caller's access rules without reading those of other principals. Immutable and thread-safe.</summary>
internal sealed class AccessRuleIndex
{
    private static readonly List<AccessRule> NoRules = [];

    private readonly List<AccessRule> _forEverybody = [];
    private readonly Dictionary<string, List<AccessRule>> _byName = new(StringComparer.Ordinal);
    private readonly Dictionary<string, List<AccessRule>> _byGroup = new(StringComparer.Ordinal);

    public AccessRuleIndex(ImmutableArray<AccessRule> rules)
    {
        All = rules;
        foreach (AccessRule rule in rules)
        {
            if (rule.Principal == AccessRule.Everybody)
                _forEverybody.Add(rule);
            else if (rule.Principal.StartsWith(AccessRule.GroupPrefix, StringComparison.Ordinal))
                Add(_byGroup, rule.Principal[AccessRule.GroupPrefix.Length..], rule);
            else
                Add(_byName, rule.Principal, rule);
        }
    }

    public ImmutableArray<AccessRule> All { get; }

    /// <summary>Returns the rules for which <see cref="AccessRule.AppliesTo"/> is true.</summary>
    public IEnumerable<AccessRule> For(Caller caller)
    {
        foreach (AccessRule rule in _byName.GetValueOrDefault(caller.Name, NoRules))
            yield return rule;
        foreach (string group in caller.Groups)
        {
            foreach (AccessRule rule in _byGroup.GetValueOrDefault(group, NoRules))
                yield return rule;
        }

        foreach (AccessRule rule in _forEverybody)
            yield return rule;
    }

    private static void Add(Dictionary<string, List<AccessRule>> index, string key, AccessRule rule)
    {
        if (!index.TryGetValue(key, out List<AccessRule>? rules))
            index[key] = rules = [];
        rules.Add(rule);
    }
}
