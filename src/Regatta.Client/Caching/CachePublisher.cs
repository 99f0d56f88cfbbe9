using System.Runtime.CompilerServices;

namespace Regatta.Client.Caching;

/// <summary>What readers of a cache can see. Immutable.</summary>
/// <param name="Snapshot">The last good snapshot, or null if there has been none.</param>
/// <param name="Position">How the snapshot relates to the table. Null if that is unknown until the next list.</param>
internal sealed record PublishedState<T>(CacheSnapshot<T>? Snapshot, CachePosition? Position)
{
    private readonly TaskCompletionSource _replaced = new(TaskCreationOptions.RunContinuationsAsynchronously);

    /// <summary>Completes when there is a newer state.</summary>
    public Task Replaced => _replaced.Task;

    public void MarkReplaced() => _replaced.SetResult();
}

/// <summary>How far a cache has followed its table. No history break lies between the first revision and the latest.</summary>
/// <param name="FirstRevision">The revision of the latest list, or the first one after a gap that might hold a break.</param>
/// <param name="AcceptedRevision">The revision of the snapshot. Null if every revision since the latest list was rejected.</param>
/// <param name="Revision">The latest revision received.</param>
/// <param name="Rejection">Why that revision was rejected, or null if it was accepted.</param>
internal sealed record CachePosition(long FirstRevision, long? AcceptedRevision, long Revision, string? Rejection)
{
    // A break skips at least this many revisions. A watch can continue across one, and has only the gap to show for it.
    private const long SmallestBreak = 10_000;

    public CachePosition MoveTo(long revision) =>
        this with { Revision = revision, FirstRevision = revision - Revision >= SmallestBreak ? revision : FirstRevision };
}

/// <summary>Turns revisions into snapshots, and hands the valid ones to readers and subscribers.</summary>
/// <remarks>One task at a time may call the methods that change the content. The other members are thread-safe.</remarks>
internal sealed class CachePublisher<T>(string prefix, Func<TableEntry, T> parse, CacheOptions<T> options)
{
    private readonly CacheContent<T> _content = new(parse, options.ValidateValue);
    private readonly Lock _gate = new();
    private readonly List<CacheSubscription<T>> _subscriptions = [];
    private volatile PublishedState<T> _state = new(Snapshot: null, Position: null);
    private bool _isCompleted;

    // The changes since the last good snapshot. Null if there is none.
    private MergedChanges<T>? _unpublished;

    public PublishedState<T> State => _state;

    /// <summary>Sets the first content, from a file. That says nothing about the table's current history.</summary>
    /// <returns>False if the content is invalid.</returns>
    public async Task<bool> RestoreAsync(long revision, IReadOnlyList<TableEntry> entries, CancellationToken token)
    {
        CacheSnapshot<T> candidate = Apply(revision, _content.Diff(entries));
        bool isValid = await ValidateAsync(candidate, token).ConfigureAwait(false) is null;
        if (isValid)
            Publish(candidate, position: null);
        return isValid;
    }

    /// <summary>Replaces the content. Only the keys that differ are parsed, and reported as changed.</summary>
    /// <returns>Whether any key differs.</returns>
    public async Task<bool> ReplaceAsync(TableListing listing, CancellationToken token)
    {
        List<TableChange> changes = _content.Diff(listing.Entries);
        CachePosition listed = new(listing.Revision, AcceptedRevision: null, listing.Revision, Rejection: null);
        await PublishIfValidAsync(Apply(listing.Revision, changes), listed, token).ConfigureAwait(false);
        return changes.Count > 0;
    }

    /// <summary>Applies the next revision after <see cref="ReplaceAsync"/>.</summary>
    /// <exception cref="CacheTooLargeException">The content no longer fits.</exception>
    public Task ApplyAsync(ChangeSet changeSet, CancellationToken token) =>
        PublishIfValidAsync(Apply(changeSet.Revision, changeSet.Changes), _state.Position!, token);

    /// <summary>Records that the watch has ended, so the snapshot might belong to a history that was replaced.</summary>
    public void ForgetPosition()
    {
        lock (_gate)
            SetState(new PublishedState<T>(_state.Snapshot, Position: null));
    }

    /// <summary>Yields the current snapshot, which must exist, and then each one with new content.</summary>
    public async IAsyncEnumerable<CacheUpdate<T>> SubscribeAsync([EnumeratorCancellation] CancellationToken token)
    {
        CacheSubscription<T> subscription = new();
        CacheUpdate<T>? update = Add(subscription);
        try
        {
            while (update is not null)
            {
                yield return update;
                update = await subscription.ReadAsync(token).ConfigureAwait(false);
            }
        }
        finally
        {
            lock (_gate)
                _subscriptions.Remove(subscription);
        }
    }

    /// <summary>Ends all subscriptions.</summary>
    public void Complete()
    {
        lock (_gate)
        {
            _isCompleted = true;
            foreach (CacheSubscription<T> subscription in _subscriptions)
                subscription.Complete();
        }
    }

    /// <returns>The subscriber's first update, or null if the subscription has already ended.</returns>
    private CacheUpdate<T>? Add(CacheSubscription<T> subscription)
    {
        CacheSnapshot<T> first;
        lock (_gate)
        {
            if (_isCompleted)
                return null;
            first = _state.Snapshot!;
            _subscriptions.Add(subscription);
        }

        return new CacheUpdate<T>(first, [.. first.Keys]);
    }

    /// <returns>The new content, which has not been validated.</returns>
    private CacheSnapshot<T> Apply(long revision, IReadOnlyList<TableChange> changes)
    {
        _content.Apply(changes);
        CacheSnapshot<T> candidate = new(prefix, revision, _content.Items);
        _unpublished?.Add(candidate, changes.Select(static change => change.Key));
        CacheSize.ThrowIfTooLarge(_content.Bytes, options.MaxBytes, revision);
        return candidate;
    }

    private async Task PublishIfValidAsync(CacheSnapshot<T> candidate, CachePosition previous, CancellationToken token)
    {
        string? rejection = await ValidateAsync(candidate, token).ConfigureAwait(false);
        CachePosition position = previous.MoveTo(candidate.Revision) with { Rejection = rejection };
        if (rejection is null)
        {
            Publish(candidate, position with { AcceptedRevision = candidate.Revision });
            return;
        }

        lock (_gate)
            SetState(new PublishedState<T>(_state.Snapshot, position));
    }

    /// <returns>Why the content is invalid, or null if it is valid.</returns>
    private async Task<string?> ValidateAsync(CacheSnapshot<T> candidate, CancellationToken token)
    {
        bool equalsLastGoodSnapshot = _unpublished is { Keys.Count: 0 };
        if (equalsLastGoodSnapshot)
            return null;
        if (_content.DescribeErrors() is { } errors)
            return errors;
        if (options.ValidateSnapshot is not { } validate)
            return null;
        try
        {
            return await validate(candidate).AsTask().WaitAsync(token).ConfigureAwait(false);
        }
        catch (Exception e) when (!token.IsCancellationRequested)
        {
            // The validator is the application's code, and can throw anything.
            return e.Message;
        }
    }

    private void Publish(CacheSnapshot<T> snapshot, CachePosition? position)
    {
        lock (_gate)
        {
            SetState(new PublishedState<T>(snapshot, position));
            if (_unpublished is { Keys.Count: > 0 } changes)
            {
                foreach (CacheSubscription<T> subscription in _subscriptions)
                    subscription.Add(changes.Before, snapshot, changes.Keys);
            }
        }

        _unpublished = new MergedChanges<T>(snapshot);
    }

    private void SetState(PublishedState<T> state)
    {
        PublishedState<T> previous = _state;
        _state = state;
        previous.MarkReplaced();
    }
}
