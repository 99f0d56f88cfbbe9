using Regatta.Server.Catalogue;

namespace Regatta.Server.Kv.Quotas;

/// <summary>Caches the quotas stored in the catalogue, and reloads them on first use after it changes. Thread-safe.</summary>
internal sealed class QuotaCache(TableCatalogue catalogue)
{
    private volatile CachedQuotas? _entry;

    public QuotaSet Current
    {
        get
        {
            CatalogueVersion version = catalogue.Version;
            if (_entry is not { } entry || entry.Version != version)
                _entry = entry = new CachedQuotas(version, catalogue.Read(QuotaRecords.Read));
            return entry.Quotas;
        }
    }

    private sealed record CachedQuotas(CatalogueVersion Version, QuotaSet Quotas);
}
