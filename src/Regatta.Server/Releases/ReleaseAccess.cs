using Regatta.Core;
using Regatta.Protocol.V1Ext;
using Regatta.Server.Access;
using Regatta.Server.Calls;
using Regatta.Server.Releases.Judging;

namespace Regatta.Server.Releases;

/// <summary>
/// Decides who is allowed to control a table's releases, and how much of the release status each caller sees. Thread-safe.
/// </summary>
internal sealed class ReleaseAccess(Authorizer access)
{
    private const string Hidden = "(hidden: requires the right to read the whole table)";

    private static readonly AccessRights[] StatusRights = [AccessRights.Read, AccessRights.Release, AccessRights.Hotfix];

    public void AuthorizeStep(Call call, string table) =>
        access.Authorize(call, new RequiredAccess(AccessRights.Release, table, RequiredAccess.AllKeys));

    public bool MayRelease(Call call, string table) =>
        access.Allows(call, new RequiredAccess(AccessRights.Release, table, RequiredAccess.AllKeys));

    public void AuthorizeHotfix(Call call, HotfixRequest request) => access.Authorize(call, request.Keys
        .Select(fix => new RequiredAccess(AccessRights.Hotfix, request.Table, KeyRange.Single(fix.Key.Memory)))
        .DefaultIfEmpty(RequiredAccess.Any(AccessRights.Hotfix, request.Table)));

    public void AuthorizeDiff(Call call, string table) => access.Authorize(call, RequiredAccess.ReadAll(table));

    /// <summary>
    /// Authorizes a request for the release status. Only refusals are written to the audit log, because the call changes nothing.
    /// </summary>
    public void AuthorizeStatus(Call call, string table)
    {
        AccessRights right = StatusRights.FirstOrDefault(one => access.Allows(call, RequiredAccess.Any(one, table)), AccessRights.Read);
        if (access.Refusal(call, [RequiredAccess.Any(right, table)]) is { } refusal)
            throw refusal.ToException();
    }

    public string NameOf(Call call) => access.CallerOf(call).Name;

    public bool SeesValues(Call call, string table) => access.Allows(call, RequiredAccess.ReadAll(table));

    /// <summary>
    /// Returns a copy of the status without credentials. Also hides any text that could quote a value that the caller is not allowed to
    /// read.
    /// </summary>
    public ReleaseStatus Redact(Call call, ReleaseStatus status)
    {
        ReleaseStatus shown = status.Clone();
        foreach (ReleaseCheck check in shown.Plan.Checks)
        {
            if (check.HasHttp)
                check.Http = CheckUrls.Redact(check.Http);
            else
                check.Prometheus = CheckUrls.Redact(check.Prometheus);
        }

        shown.Plan.Webhook?.Url = CheckUrls.RedactWithPath(shown.Plan.Webhook.Url);
        if (SeesValues(call, status.Table))
            return shown;
        shown.Hotfixes.Clear();
        shown.Hotfixes.AddRange(status.Hotfixes.Where(fix =>
            access.Allows(call, new RequiredAccess(AccessRights.Read, status.Table, KeyRange.Single(fix.Key.Memory)))));
        IEnumerable<IList<string>> remarks = shown.Releases.SelectMany(static one => new[] { one.Overridden, one.Warnings });
        foreach (IList<string> texts in remarks.Where(static texts => texts.Count > 0))
        {
            texts.Clear();
            texts.Add(Hidden);
        }

        // Hide the applications' reasons for rejecting the release, because they could quote values that the caller is not allowed to read.
        foreach (Evidence evidence in shown.Judgement?.Evidence.Where(static one => one.Kind == Evidence.Types.Kind.Applications) ?? [])
            evidence.Detail = Hidden;
        // Hide the release messages that the caller did not write, because they could mention keys that the caller is not allowed to read.
        string caller = NameOf(call);
        bool IsOwn(string author) => author.Length > 0 && author == caller;
        foreach (ReleaseEvent entry in shown.Log.Where(one => one.Message.Length > 0 && !IsOwn(one.Author)))
            entry.Message = Hidden;
        foreach (Release release in shown.Releases.Where(one => one.Message.Length > 0 && !IsOwn(one.Author)))
            release.Message = Hidden;
        return shown;
    }
}
