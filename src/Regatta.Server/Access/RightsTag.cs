using System.Security.Cryptography;
using System.Text;
using Regatta.Server.Calls;

namespace Regatta.Server.Access;

/// <summary>
/// Lets a client that shows data notice that its rights have changed, without a call that is refused and audited. It depends only on the
/// caller's own rules, so it is the same at every node, and reveals nothing about other callers.
/// </summary>
internal static class RightsTag
{
    public static string Of(AccessPolicy policy, Caller caller)
    {
        IEnumerable<string> rules = policy.RulesFor(caller)
            .Select(static rule => $"{rule.TablePattern} {rule.KeyPrefix.ToBase64()} {AccessRule.FormatRights(rule.Rights)}")
            .Distinct()
            .Order(StringComparer.Ordinal);
        string rights = policy.IsUnrestricted ? "unrestricted" : string.Join('\n', rules);
        return Convert.ToHexStringLower(SHA256.HashData(Encoding.UTF8.GetBytes(rights)));
    }
}
