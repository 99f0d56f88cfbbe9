using Google.Protobuf;
using Regatta.Core;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Access;
using Regatta.Server.Calls;
using Regatta.Server.Features.Releases.Judging;
using static Regatta.Protocol.V1Ext.ReleaseNames;

namespace Regatta.Server.Features.Releases;

/// <summary>Decides who may control a table's releases, and how much of their status each caller sees. Thread-safe.</summary>
internal sealed class ReleaseAuthorizer(Authorizer access)
{
    private static readonly AccessRights[] StatusRights = [AccessRights.Read, AccessRights.Release, AccessRights.Hotfix];

    public void AuthorizeStep(Call call, string table) =>
        access.Authorize(call, new RequiredAccess(AccessRights.Release, table, RequiredAccess.AllKeys));

    public bool CanRelease(Call call, string table) =>
        access.Allows(call, new RequiredAccess(AccessRights.Release, table, RequiredAccess.AllKeys));

    public void AuthorizeHotfix(Call call, HotfixRequest request) => access.Authorize(call, request.Keys
        .Select(fix => new RequiredAccess(AccessRights.Hotfix, request.Table, KeyRange.Single(fix.Key.Memory)))
        .DefaultIfEmpty(RequiredAccess.OnAnyKey(AccessRights.Hotfix, request.Table)));

    public void AuthorizeDiff(Call call, string table) => access.Authorize(call, RequiredAccess.ReadAll(table));

    /// <summary>Only refusals are written to the audit log, because the call changes nothing.</summary>
    public void AuthorizeStatus(Call call, string table)
    {
        AccessRights right =
            StatusRights.FirstOrDefault(candidate => access.Allows(call, RequiredAccess.OnAnyKey(candidate, table)), AccessRights.Read);
        if (access.CheckAndAudit(call, [RequiredAccess.OnAnyKey(right, table)]) is { } refusal)
            throw refusal.ToException();
    }

    public bool CanSeeStatus(Call call, string table) =>
        StatusRights.Any(right => access.Allows(call, RequiredAccess.OnAnyKey(right, table)));

    public string GetCallerName(Call call) => access.GetCaller(call).Name;

    public bool CanReadValues(Call call, string table) => access.Allows(call, RequiredAccess.ReadAll(table));

    /// <summary>Returns a copy without credentials, and without text that could quote a value that the caller may not read.</summary>
    public ReleaseStatus Redact(Call call, ReleaseStatus status)
    {
        ReleaseStatus redacted = status.Clone();
        foreach (ReleaseCheck check in redacted.Plan.Checks)
        {
            if (check.HasHttp)
                check.Http = UrlCredentials.Redact(check.Http);
            else
                check.Prometheus = UrlCredentials.Redact(check.Prometheus);
        }

        redacted.Plan.Webhook?.Url = UrlCredentials.RedactToOrigin(redacted.Plan.Webhook.Url);
        if (CanReadValues(call, status.Table))
            return redacted;
        bool CanRead(ByteString key) =>
            access.Allows(call, new RequiredAccess(AccessRights.Read, status.Table, KeyRange.Single(key.Memory)));
        redacted.Hotfixes.Clear();
        redacted.Hotfixes.AddRange(status.Hotfixes.Where(fix => CanRead(fix.Key)));
        foreach (ReleaseEvent entry in redacted.Log)
        {
            ByteString[] readable = [.. entry.Keys.Where(CanRead)];
            entry.Keys.Clear();
            entry.Keys.AddRange(readable);
            entry.MoreKeys = 0;
        }

        IEnumerable<IList<string>> remarks = redacted.Releases.SelectMany(static item => new[] { item.Overridden, item.Warnings });
        foreach (IList<string> texts in remarks.Where(static texts => texts.Count > 0))
        {
            texts.Clear();
            texts.Add(RedactedText);
        }

        // Hide the applications' reasons for rejecting the release, because they could quote values that the caller is not allowed to read.
        foreach (Evidence evidence in redacted.Judgement?.Evidence.Where(static item => item.Kind == Evidence.Types.Kind.Applications)
            ?? [])
            evidence.Detail = RedactedText;
        // Hide the release messages that the caller did not write, because they could mention keys that the caller is not allowed to read.
        string caller = GetCallerName(call);
        bool IsCaller(string author) => author.Length > 0 && author == caller;
        foreach (ReleaseEvent entry in redacted.Log.Where(item => item.Message.Length > 0 && !IsCaller(item.Author)))
            entry.Message = RedactedText;
        foreach (Release release in redacted.Releases.Where(item => item.Message.Length > 0 && !IsCaller(item.Author)))
            release.Message = RedactedText;
        return redacted;
    }
}
