using Google.Protobuf;
using Regatta.Server.Calls;
using Regatta.Server.Catalogue;

namespace Regatta.Server.Kv.Reads;

/// <summary>
/// Checks that a read uses the right table, because what <see cref="IReadSources"/> says can be out of date on this node. A read calls the
/// methods in this order. They must not allocate or wait for a table without a redirect. Thread-safe.
/// </summary>
internal interface IRedirectCheck
{
    /// <summary>Brings the table's redirect up to date if the revisions in the request or its session cast doubt on it.</summary>
    Task RefreshIfDoubtfulAsync(Call call, ByteString name, ServedTable table, long requestedRevision);

    /// <summary>Waits until the state that the redirect depends on is as fresh as the read requires. Can run during the read.</summary>
    Task ConfirmAsync(Call call, ReadRedirect? redirect, Query query, in FreshnessRequirement requirement);

    /// <summary>Call this after both the read and <see cref="ConfirmAsync"/> have completed.</summary>
    /// <exception cref="ServerException">The read went to the wrong table, so it must be retried.</exception>
    void VerifyAfterRead(
        Call call, ByteString name, ReadRedirect? redirect, Query query, in FreshnessRequirement requirement, in ReplyHeader header);

    /// <returns>Null unless the read might have failed because it went to the wrong table.</returns>
    ReadRetry? FindRetry(Call call, ByteString name, ReadRedirect? redirect, Exception failure);
}

/// <summary>The default, for <see cref="DirectReadSources"/>: no read can go to the wrong table.</summary>
internal sealed class NoRedirectCheck : IRedirectCheck
{
    public Task RefreshIfDoubtfulAsync(Call call, ByteString name, ServedTable table, long requestedRevision) => Task.CompletedTask;

    public Task ConfirmAsync(Call call, ReadRedirect? redirect, Query query, in FreshnessRequirement requirement) => Task.CompletedTask;

    public void VerifyAfterRead(
        Call call, ByteString name, ReadRedirect? redirect, Query query, in FreshnessRequirement requirement, in ReplyHeader header)
    {
    }

    public ReadRetry? FindRetry(Call call, ByteString name, ReadRedirect? redirect, Exception failure) => null;
}
