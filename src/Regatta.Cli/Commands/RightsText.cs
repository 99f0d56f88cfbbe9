using Regatta.Cli.Input;
using Regatta.Cli.Running;
using Regatta.Protocol.V1Ext;

namespace Regatta.Cli.Commands;

/// <summary>The rights of an access rule as a comma-separated list, such as <c>read,write</c>.</summary>
internal static class RightsText
{
    private const string ReadRight = "read";
    private const string WriteRight = "write";
    private const string AdminRight = "admin";
    private const string ReleaseRight = "release";
    private const string HotfixRight = "hotfix";
    private const string RejectReleaseRight = "reject";
    private const string FollowRight = "follow";
    private const string ForwardRight = "forward";
    private const string PromoteRight = "promote";

    public static void Set(AccessRule rule, string rights)
    {
        foreach (string right in CommaList.Split(rights))
        {
            _ = right switch
            {
                ReadRight => rule.Read = true,
                WriteRight => rule.Write = true,
                AdminRight => rule.Admin = true,
                ReleaseRight => rule.Release = true,
                HotfixRight => rule.Hotfix = true,
                RejectReleaseRight => rule.Reject = true,
                FollowRight => rule.Follow = true,
                ForwardRight => rule.Forward = true,
                PromoteRight => rule.Promote = true,
                _ => throw CommandException.UsageError(
                    $"\"{right}\" is not a known right",
                    $"use {ReadRight}, {WriteRight}, {AdminRight}, {ReleaseRight}, {HotfixRight}, {RejectReleaseRight}, {FollowRight}, "
                        + $"{ForwardRight} or {PromoteRight}, or a comma-separated list of them"),
            };
        }
    }

    public static string Format(AccessRule rule)
    {
        (bool IsGranted, string Name)[] rights =
        [
            (rule.Read, ReadRight),
            (rule.Write, WriteRight),
            (rule.Admin, AdminRight),
            (rule.Release, ReleaseRight),
            (rule.Hotfix, HotfixRight),
            (rule.Reject, RejectReleaseRight),
            (rule.Follow, FollowRight),
            (rule.Forward, ForwardRight),
            (rule.Promote, PromoteRight),
        ];
        return string.Join(',', rights.Where(static right => right.IsGranted).Select(static right => right.Name));
    }
}
