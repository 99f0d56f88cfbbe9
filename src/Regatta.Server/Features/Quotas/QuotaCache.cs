using Regatta.Server.Catalogue;

namespace Regatta.Server.Features.Quotas;

/// <summary>Caches the quotas stored in the catalogue, and reloads them on first use after it changes. Thread-safe.</summary>
internal sealed class QuotaCache(TableCatalogue catalogue)
{
    private volatile CachedQuotas? _cachedQuotas;

    public QuotaSet Current
    {
        get
        {
            CatalogueVersion version = catalogue.Version;
            if (_cachedQuotas is not { } entry || entry.Version != version)
                _cachedQuotas = entry = new CachedQuotas(version, catalogue.Read(QuotaRecords.Read));
            return entry.Quotas;
        }
    }

    private sealed record CachedQuotas(CatalogueVersion Version, QuotaSet Quotas);
}
