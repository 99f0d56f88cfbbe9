using Regatta.Protocol.V1Ext;
using Regatta.Server.Calls;
using WireRule = Regatta.Protocol.V1Ext.AccessRule;

namespace Regatta.Server.Access;

/// <summary>The checks of a rule that need no state, for a command that wants to make them before its first change.</summary>
public static class AccessRuleValidation
{
    /// <returns>Null if the rule is valid.</returns>
    public static string? FindProblem(WireRule rule) => AccessRule.FromMessage(rule).Validate();

    /// <summary>Whether the rule lets the caller change the rules.</summary>
    public static bool MakesFullAdmin(WireRule rule, SignInInfo caller) =>
        AccessRule.FromMessage(rule) is { IsFullAdmin: true } full && full.AppliesTo(new Caller(caller.Name, [.. caller.Groups]));
}
